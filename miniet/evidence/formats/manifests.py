"""Finds etcd's settings in the files that configure it.

These are Kubernetes manifests, Helm values, Compose files, `docker inspect`, etcd's own
configuration file, systemd units, environment files and command lines. Files that they
name are never opened.
"""

import re
import shlex
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import yaml

from miniet.evidence.deployment import of_labels
from miniet.evidence.etcd_flags import KEPT, TUNING, Settings
from miniet.evidence.model import Evidence, Identity, Kind
from miniet.evidence.text import mappings

YAML_BYTES_MAX = 2 << 20
_PROGRAM = re.compile(r"(?:^|[/\\])etcd(?:\.exe)?$")
_IMAGE = re.compile(r"(?:^|[/-])etcd(?:-a\w+64)?(?:$|@|:v?(3\.\d+(?:\.\d+)?)?)")
_COMMAND = re.compile(r"(?:^|[\s/=])etcd(?:\.exe)?[ \t]+(--?[a-z].*)", re.MULTILINE)
_FLAG_LINE = re.compile(r"^[ \t]*(?:- +)?([\"']?--[a-z].*)", re.MULTILINE)
_ASSIGNMENT = re.compile(r"(ETCD_[A-Z0-9_]+|GOGC|GOMEMLIMIT|GODEBUG)=(.*)")
_UNIT_LIMIT = re.compile(r"^Memory(?:Max|Limit) ?= ?(\S+)", re.MULTILINE)
UNIT = re.compile(r"(?<![\w.-])etcd\d?(?:-member|@[\w.-]*)?\.service\b")
_DOCKER_RUN = re.compile(r"\b(?:docker|podman|nerdctl) +(?:container +)?run +(.*)")
_NO_MEMBER = re.compile(r"\b(?:grpc-proxy|gateway) +start\b")
_TOOL = re.compile(r"\betcd(?:ctl|utl)\b")
_STARTS_ETCD = re.compile(r"(?m)(?:^|[\s/;])etcd[ \t]*(?:$|[ \t](?:--?[a-z]|\"?\$))")
_DISTINCTIVE = KEPT - {"name", "data-dir", "wal-dir", "enable-pprof", "auth-token"}
"""Flags that other programs do not have."""
_HELM_VALUES = {
    "autoCompactionMode": "ETCD_AUTO_COMPACTION_MODE",
    "autoCompactionRetention": "ETCD_AUTO_COMPACTION_RETENTION",
}
_QUANTITY = re.compile(r"(\d+(?:\.\d+)?(?:[eE]\d\d?)?) ?([kKmMgGtT]?)(i?)[bB]?")


def load_yaml(text: str) -> list[Any]:
    """Return the YAML documents in a text, scalars as strings; none if it is not YAML.

    Raises:
        ValueError: the text is a manifest or configuration file, but cannot be read.
    """
    keys = "|".join(["image", "containers", "etcd", *_DISTINCTIVE])
    if not re.search(rf"(?m)^[ -]*[\"']?(?:{keys})[\"']? *:", text):
        return []
    if len(text) > YAML_BYTES_MAX:
        raise ValueError(
            f"the YAML file is larger than {YAML_BYTES_MAX >> 20} MiB; pass only "
            "etcd's manifest"
        )
    try:
        lines = "\n".join(map(str.rstrip, text.expandtabs(2).splitlines()))
        return list(yaml.load_all(lines, yaml.BaseLoader))
    except yaml.YAMLError as error:
        if _FLAG_LINE.search(text) and "containers:" not in text:
            return []  # an excerpt of a manifest: `parse_commands` reads its flags
        mark = getattr(error, "problem_mark", None)
        where = f" at line {mark.line + 1}" if mark else ""
        raise ValueError(f"invalid YAML{where}") from None


def parse_manifest(document: Any, name: str) -> list[Evidence]:
    """Return one part per etcd that a YAML or JSON document configures."""
    if isinstance(document, dict) and document.keys() & _DISTINCTIVE:
        return [_part(name, replace(Settings.of_document(document), config_file=name))]
    parts = _helm(document, name)
    for owner in mappings(document):
        spec, services = owner.get("spec"), owner.get("services")
        if isinstance(spec, dict):
            found = list(filter(_runs_etcd, spec.get("containers") or ()))
            # Sidecars often use etcd's image.
            found.sort(key=lambda container: container.get("name") != "etcd")
            parts += (_pod(owner, container, name) for container in found[:1])
        elif isinstance(owner.get("HostConfig"), dict):
            parts += _inspected(owner, name)
        elif isinstance(services, dict):
            parts += (
                _service(each, name) for each in services.values() if _runs_etcd(each)
            )
    return parts


def _helm(document: Any, name: str) -> list[Evidence]:
    """Read the values of an etcd chart, or of a chart that depends on one."""
    if not isinstance(document, dict) or "kind" in document:
        return []
    values = document
    if not _IMAGE.search(_scalar(_at(document, "image", "repository"))):
        values = document.get("etcd", {})
        if not _at(values, "resources") or str(values.get("enabled")) == "false":
            return []
    variables = {
        _scalar(each.get("name")): _scalar(each.get("value", "$"))
        for each in mappings(values.get("extraEnvVars"))
    }
    variables |= {
        _HELM_VALUES[k]: _scalar(values[k]) for k in _HELM_VALUES if k in values
    }
    settings = replace(Settings.read([], variables, lambda _: None), is_whole=False)
    limit = _at(values, "resources", "limits", "memory")
    return [_limited(_part(name, settings, variables), name, limit, is_kubernetes=True)]


def _inspected(record: Mapping[str, Any], name: str) -> list[Evidence]:
    """Read a container in the output of `docker inspect`."""
    service = {
        "image": _at(record, "Config", "Image"),
        "command": [record.get("Path"), *(record.get("Args") or ())],
        "environment": _at(record, "Config", "Env"),
        "mem_limit": _at(record, "HostConfig", "Memory"),
    }
    if not _runs_etcd(service):
        return []
    part = _service(service, name)
    was_killed = _at(record, "State", "OOMKilled") is True
    configuration = replace(part.configuration, was_oom_killed=was_killed)
    return [replace(part, configuration=configuration)]


def parse_commands(text: str, name: str, *, is_named: bool = True) -> list[Evidence]:
    """Read a unit file, an environment file, command lines or a list of flags.

    Args:
        is_named: the user named the file, so a drop-in that names no unit is etcd's.
    """
    # `systemctl cat` starts with the path; `systemctl show` has an ID and no sections.
    is_shown = bool(re.search(rf"(?m)^Id={UNIT.pattern}", text))
    paths = " ".join([name, *re.findall(r"(?m)^# /.*", text)])
    is_own_unit = bool(UNIT.search(paths)) or (
        is_named and ".service" not in paths and "ExecStart" not in text
    )
    text = re.sub(r"(?m)^[ \t]*[#;].*\n?", "", text)
    text = re.sub(r"\\[ \t]*\n", " ", text)
    variables = {
        found[1]: found[2]
        for line in filter(_ASSIGNMENT.search, text.splitlines())
        for word in _words(line.strip().removeprefix("Environment="))
        if (found := _ASSIGNMENT.fullmatch(word))
    }
    commands = _COMMAND.findall(text)
    needed = KEPT if commands or variables else _DISTINCTIVE
    if len(commands) <= 1:
        commands = ["\n".join([*commands, *_FLAG_LINE.findall(text)])]
    is_unit = "[Service]" in text or is_shown
    limits = _UNIT_LIMIT.findall(text) if is_unit else []
    limits += _docker_limits(text)
    parts = []
    for command in commands:
        settings = Settings.read(_words(command), variables, lambda _: None)
        has_own_limit = limits and (not is_unit or is_own_unit or is_shown)
        is_configured = settings.config_file and needed is KEPT
        if is_configured or settings.values.keys() & needed or has_own_limit:
            # Flags and variables may be split over several files.
            part = _part(name, replace(settings, is_whole=False), variables)
            if is_unit or limits:
                part = _limited(part, name, limits[-1] if limits else None)
            parts.append(part)
    return parts


def _docker_limits(text: str) -> list[str]:
    """Return the memory limits of the `docker run` commands that start etcd."""
    return [
        limit
        for line in _DOCKER_RUN.findall(text)
        if any(
            _IMAGE.search(word) and word[0] not in "-/" and "=" not in word
            for word in _words(line)
        )
        and not (_TOOL.search(line) or _NO_MEMBER.search(line))
        for limit in re.findall(r"(?:^|\s)(?:--memory[= ]|-m[= ]?)[\"']?(\d\w*)", line)
    ]


def _runs_etcd(container: Any) -> bool:
    if not isinstance(container, dict):
        return False
    words = _command(container)
    line = " ".join(words).replace("\\\n", " ")
    if _NO_MEMBER.search(line):
        return False
    if container.get("name") == "etcd" or (words and _PROGRAM.search(words[0])):
        return True
    is_tool = _TOOL.search(line) and not _STARTS_ETCD.search(line)
    return bool(_IMAGE.search(_scalar(container.get("image")))) and not is_tool


def _pod(pod: Mapping[str, Any], container: Mapping[str, Any], name: str) -> Evidence:
    variables = {
        _scalar(each.get("name")): _scalar(each.get("value", "$"))
        for each in mappings(container.get("env"))
    }
    part = _container(container, variables, name)
    limit = _at(container, "resources", "limits", "memory")
    part = _limited(part, name, limit, is_kubernetes=True)
    for status in _at(pod, "status", "containerStatuses") or ():
        if _at(status, "name") == container.get("name"):
            reasons = [
                _at(status, at, "terminated", "reason") for at in ("state", "lastState")
            ]
            configuration = replace(
                part.configuration,
                restart_count=int(status.get("restartCount", 0)),
                was_oom_killed="OOMKilled" in reasons,
            )
            part = replace(part, configuration=configuration)
    is_running = _at(pod, "status", "containerStatuses") or _at(pod, "status", "phase")
    instance = _scalar(_at(pod, "metadata", "name")) if is_running else ""
    identity = replace(
        part.identity,
        instance=instance,
        pod=instance,
        namespace=_scalar(_at(pod, "metadata", "namespace")) if instance else "",
        node=_scalar(_at(pod, "spec", "nodeName")),
    )
    return replace(
        part,
        identity=identity,
        context=replace(of_labels(_labels(pod), "its pod"), in_pod=True),
    )


def _labels(pod: Mapping[str, Any]) -> dict[str, str]:
    labels = {"namespace": _scalar(_at(pod, "metadata", "namespace"))}
    for field in ("labels", "annotations"):
        if isinstance(given := _at(pod, "metadata", field), dict):
            labels = {key: _scalar(value) for key, value in given.items()} | labels
    return labels


def _service(service: Mapping[str, Any], name: str) -> Evidence:
    given = service.get("environment") or {}
    if not isinstance(given, dict):
        given = dict(_scalar(each).partition("=")[::2] for each in given)
    variables = {key: _scalar(value) for key, value in given.items()}
    limit = _at(service, "deploy", "resources", "limits", "memory")
    part = _container(service, variables, name)
    return _limited(part, name, limit or service.get("mem_limit"))


def _container(
    container: Mapping[str, Any], variables: Mapping[str, str], name: str
) -> Evidence:
    words = _command(container)
    is_direct = not words or words[0].startswith("-") or _PROGRAM.search(words[0])
    if not is_direct:
        script = _COMMAND.findall(" ".join(words).replace("\\\n", " "))
        words = _words(script[-1]) if script else words
    settings = Settings.read(words, variables, lambda _: None)
    if not is_direct or container.keys() & {"envFrom", "env_file", "<<"}:
        settings = replace(settings, is_whole=False)
    image = _IMAGE.search(_scalar(container.get("image")))
    return _part(name, settings, variables, version=(image and image[1]) or "")


def _part(
    name: str,
    settings: Settings,
    variables: Mapping[str, str] | None = None,
    version: str = "",
) -> Evidence:
    # A value such as $(POD_NAME), %H or {{ count }} is filled in at startup.
    unknown = {
        flag for flag, value in settings.values.items() if re.search(r"[$%{]", value)
    }
    settings = replace(
        settings,
        values={k: v for k, v in settings.values.items() if k not in unknown},
        is_whole=settings.is_whole and not unknown & TUNING,
    )
    known = {key: value for key, value in (variables or {}).items() if "$" not in value}
    return replace(
        Evidence.part(Kind.SETTINGS, name),
        identity=Identity(
            name=settings.values.get("name", ""),
            version=version,
            client_urls=tuple(settings.urls("advertise-client-urls")),
        ),
        configuration=settings.configuration(name, known),
    )


def _limited(
    part: Evidence, name: str, limit: Any, *, is_kubernetes: bool = False
) -> Evidence:
    """Add a manifest's limit. `G` is 10**9 in Kubernetes, and 2**30 elsewhere."""
    size = None
    if found := _QUANTITY.fullmatch(_scalar(limit)):
        base = 1000 if is_kubernetes and not found[3] else 1024
        is_milli = is_kubernetes and found[2] == "m"
        power = -1 if is_milli else " KMGT".index(found[2].upper() or " ")
        size = round(float(found[1]) * base**power) or None
    elif limit and limit != "infinity":
        part = part.with_notes(
            f"{name}: cannot parse the memory limit {_scalar(limit)!r}, so it was "
            "ignored. Pass the limit with --memory-limit."
        )
    configuration = replace(part.configuration, manifest=name, memory_limit_bytes=size)
    return replace(part, configuration=configuration)


def _command(container: Mapping[str, Any]) -> list[str]:
    words: list[str] = []
    for field in ("entrypoint", "command", "args"):
        value = container.get(field)
        words += (
            map(_scalar, value) if isinstance(value, list) else _words(_scalar(value))
        )
    return words


def _words(command: str) -> list[str]:
    try:
        return shlex.split(command[: 64 << 10], comments=True)
    except ValueError:  # an unclosed quote
        return command.split()


def _at(document: Any, *path: str) -> Any:
    for key in path:
        document = document.get(key) if isinstance(document, dict) else None
    return document


def _scalar(value: Any) -> str:
    return str(value) if isinstance(value, str | int | float) else ""
