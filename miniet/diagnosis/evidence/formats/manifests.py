"""Finds etcd's settings in YAML and JSON.

The supported files are Kubernetes manifests, Helm values, Compose files, `docker
inspect` and etcd's own configuration file. Other files that they refer to are never
opened.
"""

import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from miniet.diagnosis.evidence.configuration import DISTINCTIVE
from miniet.diagnosis.evidence.deployment import of_labels
from miniet.diagnosis.evidence.formats.commands import (
    COMMAND,
    FLAG_LINE,
    SETTINGS_BYTES_MAX,
    TOOL,
    split_words,
    variables_in,
)
from miniet.diagnosis.evidence.formats.settings import (
    IMAGE,
    NO_MEMBER,
    Sizes,
    is_program,
    read_flags,
    settings_part,
    with_limit,
)
from miniet.diagnosis.evidence.model import Evidence
from miniet.diagnosis.evidence.text import mappings
from miniet.probe.flags import Settings

YAML_BYTES_MAX = SETTINGS_BYTES_MAX
_STARTS_ETCD = re.compile(r"(?m)(?:^|[\s/;])etcd[ \t]*(?:$|[ \t](?:--?[a-z]|\"?\$))")
_HELM_VARIABLES = {
    "autoCompactionMode": "ETCD_AUTO_COMPACTION_MODE",
    "autoCompactionRetention": "ETCD_AUTO_COMPACTION_RETENTION",
}
_HELM_KEYS = {*_HELM_VARIABLES, "extraEnvVars", "resources", "resourcesPreset"}
_HELM_UNREAD = (
    "configuration", "existingConfigmap", "extraEnvVarsCM", "extraEnvVarsSecret",
)  # fmt: skip


def load_yaml(text: str) -> list[Any]:
    """Parse a text's YAML documents; empty if not YAML.

    Scalars are strings, except in etcd's config file.

    Raises:
        ValueError: the text is a manifest or configuration file, but cannot be read.
    """
    # Imported here, so that a test's trace or capture does not load PyYAML.
    import yaml

    from miniet.common.yaml_loader import StringLoader

    keys = "|".join(["image", "containers", "etcd", *_HELM_KEYS, *DISTINCTIVE])
    if not re.search(rf"(?m)^[ \t-]*[\"']?(?:{keys})[\"']?[ \t]*:", text):
        return []
    if len(text) > YAML_BYTES_MAX:
        raise ValueError(
            f"the YAML file is larger than {YAML_BYTES_MAX >> 20} MiB; pass only "
            "etcd's manifest"
        )
    try:
        lines = "\n".join(map(str.rstrip, text.expandtabs(2).splitlines()))
        documents = list(yaml.load_all(lines, StringLoader))
        # In its own config file, etcd accepts a value only if it has the right type.
        is_typed = any(map(_is_config_file, documents))
        return list(yaml.safe_load_all(lines)) if is_typed else documents
    except yaml.YAMLError as error:
        if FLAG_LINE.search(text) and "containers:" not in text:
            return []  # an excerpt of a manifest: `parse_commands` reads its flags
        mark = getattr(error, "problem_mark", None)
        where = f" at line {mark.line + 1}" if mark else ""
        raise ValueError(f"invalid YAML{where}") from None


def _is_config_file(document: Any) -> bool:
    return isinstance(document, dict) and not DISTINCTIVE.isdisjoint(document)


def parse_manifest(
    document: Any, name: str, *, is_named: bool = False
) -> list[Evidence]:
    """Return one part per etcd that a YAML or JSON document configures.

    Args:
        is_named: the user passed this file, so Helm values that name no chart are
            assumed to be etcd's.
    """
    if _is_config_file(document):
        settings = replace(Settings.of_document(document), config_file=name)
        return [settings_part(name, settings)]
    parts = _helm(document, name, is_named=is_named)
    for owner in mappings(document):
        spec, services = owner.get("spec"), owner.get("services")
        if isinstance(spec, dict):
            parts += (_pod(owner, each, name) for each in _members(spec))
        elif isinstance(owner.get("HostConfig"), dict):
            parts += _inspected(owner, name)
        elif isinstance(services, dict):
            parts += (
                _service(each, name)
                for key, each in services.items()
                # A Compose override file has no image, so also accept a service named
                # etcd that sets a memory limit.
                if _runs_etcd(each) or (key == "etcd" and _at(each, "mem_limit"))
            )
    return parts


def _members(spec: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return a pod's containers that are etcd members, and not sidecars.

    Sidecars can use etcd's image too. So prefer the containers whose name or command is
    `etcd`.
    """
    found = list(filter(_runs_etcd, spec.get("containers") or ()))
    sure = [each for each in found if _is_named_etcd(each)]
    return sure or found[:1]


def _helm(document: Any, name: str, *, is_named: bool) -> list[Evidence]:
    """Read the Helm values of Bitnami's etcd chart, or of a parent chart."""
    if not isinstance(document, dict) or "kind" in document:
        return []
    image, values = _scalar(_at(document, "image", "repository")), document
    if isinstance(document.get("etcd"), dict) and not IMAGE.search(image):
        values = document["etcd"]
    elif not (IMAGE.search(image) or _HELM_VARIABLES.keys() & values) and (
        image or not is_named
    ):
        return []
    if not values.keys() & _HELM_KEYS or str(values.get("enabled")).lower() == "false":
        return []
    variables = {v: _scalar(values.get(key)) for key, v in _HELM_VARIABLES.items()}
    variables |= _environment(values.get("extraEnvVars"))
    unread = [key for key in _HELM_UNREAD if values.get(key)]
    # Report the memory limit of a `resourcesPreset` as unknown, because the presets'
    # sizes differ between versions of the chart.
    preset = "none" if values.get("resources") else values.get("resourcesPreset")
    unread += ["resourcesPreset"] * (preset not in ("none", "", None))
    settings = read_flags(_command(values), variables)
    part = settings_part(name, settings, variables, unread=unread)
    if preset is None:
        part = part.with_notes(
            f"{name}: without resources or resourcesPreset, recent versions of "
            "Bitnami's chart limit the memory to 384 MiB. Pass the pod's manifest to "
            "show the limit in force."
        )
    return [with_limit(part, _limit(values), Sizes.KUBERNETES)]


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
    configuration = replace(
        part.configuration, was_oom_killed=was_killed, is_saved_state=True
    )
    return [replace(part, configuration=configuration)]


def _is_named_etcd(container: Mapping[str, Any]) -> bool:
    program = "".join(_command(container)[:1])
    return container.get("name") == "etcd" or is_program(program)


def _runs_etcd(container: Any) -> bool:
    if not isinstance(container, dict):
        return False
    line = " ".join(_command(container)).replace("\\\n", " ")
    is_tool = TOOL.search(line) and not _STARTS_ETCD.search(line)
    has_image = IMAGE.search(_scalar(container.get("image"))) and not is_tool
    return bool(has_image or _is_named_etcd(container)) and not NO_MEMBER.search(line)


def _environment(entries: Any) -> dict[str, str]:
    """Convert a container's `env` list to a dict.

    A `valueFrom` is resolved only at startup, so it becomes the placeholder `$`.
    """
    return {
        _scalar(each["name"]): _scalar(each.get("value", "$" * ("valueFrom" in each)))
        for each in (entries if isinstance(entries, list) else ())
        if isinstance(each, dict) and "name" in each
    }


def _limit(owner: Any) -> str:
    return _scalar(_at(owner, "resources", "limits", "memory"))


def _pod(pod: Mapping[str, Any], container: Mapping[str, Any], name: str) -> Evidence:
    part = _container(container, _environment(container.get("env")), name)
    part = with_limit(part, _limit(container) or _limit(pod["spec"]), Sizes.KUBERNETES)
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
        configuration=replace(part.configuration, is_saved_state=bool(is_running)),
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
        pairs = (_scalar(each).partition("=") for each in given)
        given = {key: value if equals else "$" for key, equals, value in pairs}
    variables = {key: _scalar(value) for key, value in given.items()}
    limit = _limit(service.get("deploy")) or _scalar(service.get("mem_limit"))
    return with_limit(_container(service, variables, name), limit, Sizes.DOCKER)


def _container(
    container: Mapping[str, Any], variables: Mapping[str, str], name: str
) -> Evidence:
    words = _command(container)
    is_direct = not words or words[0].startswith("-") or is_program(words[0])
    if not is_direct:
        text = " ".join(words).replace("\\\n", " ")
        variables = {**variables, **variables_in(re.split(r"[;&\n]", text))}
        script = COMMAND.findall(text)
        words = split_words(script[-1]) if script else words
    settings = Settings.read(words, variables, lambda _: None)
    if not is_direct or "envFrom" in container or not (words or "image" in container):
        settings = replace(settings, is_whole=False)
    unread = [key for key in ("envFrom", "env_file", "extends") if container.get(key)]
    image = _scalar(container.get("image"))
    return settings_part(name, settings, variables, image=image, unread=unread)


def _command(container: Mapping[str, Any]) -> list[str]:
    words: list[str] = []
    for field in ("entrypoint", "command", "args"):
        value = container.get(field)
        is_list = isinstance(value, list)
        words += map(_scalar, value or ()) if is_list else split_words(_scalar(value))
    return words


def _at(document: Any, *path: str) -> Any:
    for key in path:
        document = document.get(key) if isinstance(document, dict) else None
    return document


def _scalar(value: Any) -> str:
    return str(value) if isinstance(value, str | int | float) else ""
