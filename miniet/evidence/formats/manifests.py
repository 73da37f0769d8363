"""Finds etcd's settings in the files that configure it.

These are Kubernetes manifests, Compose files, etcd's own configuration file, systemd
units, environment files and command lines. Files that they name are never opened.
"""

import re
import shlex
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import yaml

from miniet.evidence.etcd_flags import KEPT, TUNING, Settings
from miniet.evidence.model import Context, Evidence, Identity, Kind
from miniet.evidence.text import mappings

YAML_BYTES_MAX = 2 << 20
_PROGRAM = re.compile(r"(?:^|[/\\])etcd(?:\.exe)?$")
_IMAGE = re.compile(r"(?:^|[/-])etcd(?:-a\w+64)?(?:$|@|:v?(3\.\d+(?:\.\d+)?)?)")
_COMMAND = re.compile(r"(?:^|[\s/=])etcd(?:\.exe)?[ \t]+(--?[a-z].*)", re.MULTILINE)
_FLAG_LINE = re.compile(r"^[ \t]*(?:- +)?([\"']?--[a-z].*)", re.MULTILINE)
_ASSIGNMENT = re.compile(r"(ETCD_[A-Z0-9_]+|GOGC|GOMEMLIMIT|GODEBUG)=(.*)")
_UNIT_LIMIT = re.compile(r"^Memory(?:Max|Limit)=(\S+)", re.MULTILINE)
_QUANTITY = re.compile(r"(\d+(?:\.\d+)?(?:[eE]\d\d?)?) ?([kKmMgGtT]?)(i?)[bB]?")


def load_yaml(text: str) -> list[Any]:
    """Return the YAML documents in a text, scalars as strings; none if it is not YAML.

    Raises:
        ValueError: the text is a manifest or configuration file, but cannot be read.
    """
    if not re.search(
        rf"(?m)^[ -]*[\"']?(?:image|{'|'.join(KEPT - {'name'})})[\"']? *:", text
    ):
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
    if isinstance(document, dict) and document.keys() & KEPT - {"name"}:
        return [_part(name, replace(Settings.of_document(document), config_file=name))]
    parts = []
    for owner in mappings(document):
        spec, services = owner.get("spec"), owner.get("services")
        if isinstance(spec, dict):
            for container in filter(_runs_etcd, spec.get("containers") or ()):
                parts.append(_pod(owner, container, name))
                break  # sidecars often use etcd's image
        elif isinstance(services, dict):
            parts += (
                _service(each, name) for each in services.values() if _runs_etcd(each)
            )
    return parts


def parse_described(text: str, name: str) -> list[Evidence]:
    """Read the output of `kubectl describe pod`."""
    parts = []
    for pod in re.split(r"(?m)^Name: +", text)[1:]:
        section = _first(r"^Containers: *\n((?: .*\n?)+)", pod)
        for block in re.split(r"(?m)^  (?=\S)", section)[1:]:
            own = block.partition(":")[0]
            variables = re.findall(r"(?m)^ {6}([A-Z][A-Z\d_]+): +(\S+)", block)
            words = re.findall(r"(?:Command|Args): *\n((?: {6}.*\n)+)", block)
            limit = _first(r"Limits: *\n(?: {6}.*\n)*? {6}memory: +(\S+)", block)
            container = {
                "name": own,
                "image": _first(r"^ +Image: +(\S+)", block),
                "command": "".join(words).split(),
                "env": [
                    {"name": key, "value": value}
                    for key, value in variables
                    if value[0] not in "(<"
                ],
                "envFrom": [],  # references are not resolved in this output
                "resources": {"limits": {"memory": limit}},
            }
            status = {
                "name": own,
                "restartCount": _first(r"Restart Count: +(\d+)", block) or 0,
                "lastState": {"terminated": {"reason": _first("(OOMKilled)", block)}},
            }
            if _runs_etcd(container):
                labels = {"tier": _first(r"\btier=(\S+)", pod)}
                document = {
                    "metadata": {"name": pod.split()[0], "labels": labels},
                    "status": {"containerStatuses": [status]},
                }
                parts.append(_pod(document, container, name))
                break
    return parts


def _first(pattern: str, text: str) -> str:
    found = re.search(pattern, text, re.MULTILINE)
    return found[1] if found else ""


def parse_commands(text: str, name: str) -> list[Evidence]:
    """Read a unit file, an environment file, command lines or a list of flags."""
    text = re.sub(r"(?m)^[ \t]*[#;].*\n?", "", text)
    text = re.sub(r"\\[ \t]*\n", " ", text)
    variables = {
        found[1]: found[2]
        for line in filter(_ASSIGNMENT.search, text.splitlines())
        for word in _words(line.strip().removeprefix("Environment="))
        if (found := _ASSIGNMENT.fullmatch(word))
    }
    commands = _COMMAND.findall(text)
    if len(commands) <= 1:
        commands = ["\n".join([*commands, *_FLAG_LINE.findall(text)])]
    is_unit = "[Service]" in text
    limit = _UNIT_LIMIT.search(text)
    parts = []
    for command in commands:
        settings = Settings.read(_words(command), variables, lambda _: None)
        if settings.config_file or settings.values.keys() & KEPT:
            # Flags and variables may be split over several files.
            part = _part(name, replace(settings, is_whole=False), variables)
            if is_unit:
                part = _limited(part, name, limit[1] if limit else None)
            parts.append(part)
    return parts


def _runs_etcd(container: Any) -> bool:
    if not isinstance(container, dict):
        return False
    words = _command(container)
    if container.get("name") == "etcd" or (words and _PROGRAM.search(words[0])):
        return True
    is_tool = any(word.endswith(("etcdctl", "etcdutl")) for word in words)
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
    is_control_plane = _at(pod, "metadata", "labels", "tier") == "control-plane"
    sign = (
        "its pod manifest has the label tier=control-plane" if is_control_plane else ""
    )
    instance = _scalar(_at(pod, "metadata", "name")) if _at(pod, "status") else ""
    return replace(
        part,
        identity=replace(part.identity, instance=instance),
        context=Context(kubernetes=sign, in_pod=True),
    )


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
