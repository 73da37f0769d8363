"""Write advised settings the way the server is configured: flags, variables or a file.

Using the wrong one does harm: etcd exits if a flag is also set by its variable, and it
ignores all flags and `ETCD_*` variables if it has a config file. A distribution that
generates etcd's configuration overwrites any direct change at its next start.
"""

import json
import re
from collections.abc import Iterable, Mapping
from dataclasses import replace

from miniet.common.commands import flag_variable, join, quote
from miniet.diagnosis.doctor.finding import How, Step, by_hand
from miniet.diagnosis.evidence.model import Configuration, Context, Distribution
from miniet.probe.flags import Form
from miniet.server.settings.flag import KEYS_IN_FILE

Settings = Mapping[str, int | str]
"""Values by flag name (`snapshot-count`) or Go runtime variable (`GOGC`)."""

_NOT_RELATIVE = re.compile(r"[/\\$%{]|[A-Za-z]:")
"""The start of an absolute path, or of a variable that is filled in at startup."""
_UNKNOWN_FORM = (
    "Set these flags (if the server uses ETCD_* variables or a config file, set the "
    "values there instead):"
)
_WITHOUT_SETTINGS = {
    Distribution.OPENSHIFT: "OpenShift's etcd operator",
    Distribution.GARDENER: "Gardener's etcd-druid",
}
_DRUID_KEYS = {"snapshot-count": "snapshotCount", "quota-backend-bytes": "quota"}
"""Source: EtcdConfig in the API of etcd-druid."""
_KUBEADM = (
    "`kubeadm upgrade` rewrites the manifest, so also add this to etcd.local in its "
    "ClusterConfiguration."
)
_NO_CONTEXT = Context()


def can_configure(context: Context, name: str = "") -> bool:
    """Return whether users can change the setting `name` in this deployment.

    Without a name, return whether they can change all settings.
    """
    if context.distribution is Distribution.GARDENER:
        return name in _DRUID_KEYS
    return context.distribution not in _WITHOUT_SETTINGS


def no_setting(context: Context, names: Iterable[str]) -> str:
    """Return a sentence that reports that the deployment cannot set `names`."""
    assert context.distribution is not None
    return (
        f"{_WITHOUT_SETTINGS[context.distribution]} generates etcd's configuration, "
        f"overwrites changes to it, and has no known setting for {' or '.join(names)}."
    )


def setting_steps(
    configuration: Configuration, settings: Settings, context: Context = _NO_CONTEXT
) -> list[Step]:
    """Return one step for each place, such as a config file, where `settings` go."""
    if missing := [name for name in settings if not can_configure(context, name)]:
        return [by_hand(f"{no_setting(context, missing)} Ask its vendor.")]
    if context.distribution is Distribution.GARDENER:
        keys = (f"    {_DRUID_KEYS[name]}: {value}" for name, value in settings.items())
        place = (
            "Set this in etcd-druid's Etcd resource. If Gardener manages that "
            "resource, it may revert the change:"
        )
        return [
            Step(How.START_WITH, "\n".join(["spec:", "  etcd:", *keys]), place=place)
        ]
    merged = {name: _merged(configuration, name, v) for name, v in settings.items()}
    if context.distribution in (Distribution.RKE2, Distribution.K3S):
        return _rancher_steps(context.distribution, merged)
    if context.distribution is Distribution.TALOS:
        return _talos_steps(merged)
    manifest = _manifest_to_edit(configuration, context)
    steps = _direct_steps(replace(configuration, manifest=manifest), merged)
    if context.distribution is Distribution.KUBEADM:
        steps[0] = replace(steps[0], precondition=_KUBEADM)
    return steps


def _manifest_to_edit(configuration: Configuration, context: Context) -> str:
    """Return the manifest or command that starts the member; empty if it is unknown."""
    if context.distribution is Distribution.KUBEADM:
        return "/etc/kubernetes/manifests/etcd.yaml on each control plane node"
    if not configuration.is_saved_state:
        return configuration.manifest
    if context.in_pod:
        return "the manifest or chart that creates the pod"
    return "the command or Compose file that creates the container"


def _rancher_steps(distribution: Distribution, settings: Settings) -> list[Step]:
    """Return the steps that apply `settings` in RKE2 or k3s.

    Both copy `etcd-arg` into etcd's config file, so it needs that file's key names.
    """
    lines: dict[str, list[str]] = {}
    for name, value in settings.items():
        key = "etcd-extra-env" if name.isupper() else "etcd-arg"
        lines.setdefault(key, []).append(f"{KEYS_IN_FILE.get(name, name)}={value}")
    steps = []
    if distribution is Distribution.K3S and (
        variables := lines.pop("etcd-extra-env", [])
    ):
        place = (
            "Set these environment variables for the k3s service, which embeds etcd:"
        )
        steps.append(Step(How.START_WITH, "\n".join(variables), place=place))
    file = f"/etc/rancher/{distribution.lower()}/config.yaml"
    for key, values in lines.items():
        text = "\n".join([f"{key}:", *(f"  - {json.dumps(each)}" for each in values)])
        place = f"{distribution} rewrites etcd's config file, so add this to {file}:"
        steps.append(Step(How.START_WITH, text, place=place))
    return steps


def _talos_steps(settings: Settings) -> list[Step]:
    steps = []
    if variables := [f"{n}={value}" for n, value in settings.items() if n.isupper()]:
        advice = "Talos has no known setting for the environment of etcd alone"
        steps.append(by_hand(f"{advice}, which needs {' and '.join(variables)}."))
    if flags := [f'      {n}: "{v}"' for n, v in settings.items() if not n.isupper()]:
        text = "\n".join(["cluster:", "  etcd:", "    extraArgs:", *flags])
        place = (
            "Add this to the Talos machine configuration of each control plane node:"
        )
        steps.append(Step(How.START_WITH, text, place=place))
    return steps


def _direct_steps(configuration: Configuration, settings: Settings) -> list[Step]:
    by_form: dict[Form | None, dict[str, int | str]] = {}
    for wanted, value in settings.items():
        name = _name_in_use(configuration, wanted)
        group = by_form.setdefault(_form(configuration, name), {})
        group[name] = value
    return [_step(configuration, form, group) for form, group in by_form.items()]


def _name_in_use(configuration: Configuration, name: str) -> str:
    """Return the flag's experimental name if the member uses it, otherwise `name`.

    etcd rejects a configuration that has both names.
    """
    old = f"experimental-{name}"
    setting = configuration.settings.get(old)
    return old if setting and setting.form is not Form.REPORTED else name


def _merged(configuration: Configuration, name: str, value: int | str) -> int | str:
    """Return the value to set. For GODEBUG, a list, it keeps the other options."""
    current = configuration.settings.get(name)
    if name != "GODEBUG" or current is None:
        return value
    options = filter(None, f"{current.value},{value}".split(","))
    return ",".join({option.partition("=")[0]: option for option in options}.values())


def _form(configuration: Configuration, name: str) -> Form | None:
    if name.isupper():
        return Form.VARIABLE
    if configuration.config_file:
        return Form.CONFIG_FILE
    setting = configuration.settings.get(name)
    if setting is not None and setting.form is not Form.REPORTED:
        return setting.form
    # Adding a flag is unsafe if the environment could not be read: etcd exits if an
    # environment variable sets the same flag.
    is_doubtful = configuration.form is Form.FLAG and not configuration.is_complete
    return None if is_doubtful else configuration.form


def _config_file(configuration: Configuration) -> str:
    """Return the config file's path, with a hint if it is relative."""
    path = configuration.config_file
    if not path:
        return "the config file"
    was_passed = any(each.origin == path for each in configuration.settings.values())
    if was_passed or _NOT_RELATIVE.match(path):
        return path
    return f"{path} (relative to etcd's working directory)"


def _step(configuration: Configuration, form: Form | None, settings: Settings) -> Step:
    if form is Form.CONFIG_FILE:
        text = "\n".join(
            f"{KEYS_IN_FILE.get(name, name)}: "
            f"{value if value in ('true', 'false') else json.dumps(value)}"
            for name, value in settings.items()
        )
        file = _config_file(configuration)
        verb = "etcd ignores its flags, so set" if configuration.ignored else "Set"
        return Step(How.START_WITH, text, place=f"{verb} these keys in {file}:")
    where = f" in {configuration.manifest}" if configuration.manifest else ""
    if form is Form.VARIABLE:
        if configuration.manifest.endswith(".service"):
            where += ", or in its EnvironmentFile if it has one"
        values = {
            name if name.isupper() else flag_variable("ETCD", name): str(value)
            for name, value in settings.items()
        }
        return Step(
            How.START_WITH,
            "\n".join(f"{name}={quote(value)}" for name, value in values.items()),
            tuple(f"{name}={value}" for name, value in values.items()),
            place=f"Set these environment variables{where}:",
        )
    flags = tuple(f"--{name}={value}" for name, value in settings.items())
    place = f"Set these flags{where}:" if form is Form.FLAG else _UNKNOWN_FORM
    return Step(How.START_WITH, join(flags), flags, place=place)
