"""Write advised settings in the form that the server is configured in.

The wrong form does harm: etcd exits if a flag is also set by its variable, and it
ignores all flags and `ETCD_*` variables if it has a config file.
"""

import json
import re
from collections.abc import Mapping

from miniet.commands import flag_variable, join, quote
from miniet.doctor.finding import How, Step
from miniet.evidence.model import Configuration, Form

Settings = Mapping[str, int | str]
"""Values by flag name (`snapshot-count`) or Go runtime variable (`GOGC`)."""

_OLD_CATCH_UP = "experimental-snapshot-catchup-entries"
_NAMES_IN_FILE = {_OLD_CATCH_UP: "experimental-snapshot-catch-up-entries"}
_NOT_RELATIVE = re.compile(r"[/\\$%{]|[A-Za-z]:")
"""The start of an absolute path, or of a variable that is filled in at startup."""
_UNKNOWN_FORM = (
    "Set these flags (if the server uses ETCD_* variables or a config file, set the "
    "values there instead):"
)


def setting_steps(configuration: Configuration, settings: Settings) -> list[Step]:
    """Return one step for each form that `settings` must be written in."""
    by_form: dict[Form | None, dict[str, int | str]] = {}
    for wanted, value in settings.items():
        name = _name_in_use(configuration, wanted)
        group = by_form.setdefault(_form(configuration, name), {})
        group[name] = _merged(configuration, name, value)
    return [_step(configuration, form, group) for form, group in by_form.items()]


def _name_in_use(configuration: Configuration, name: str) -> str:
    """Keep an experimental name that is in use: etcd rejects it beside the new one."""
    old = f"experimental-{name}"
    setting = configuration.settings.get(old)
    return old if setting and setting.form is not Form.REPORTED else name


def _merged(configuration: Configuration, name: str, value: int | str) -> int | str:
    """Keep the other options of GODEBUG, which is a list."""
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
    # Seen remotely, a command line does not rule out a variable for this flag.
    is_doubtful = configuration.form is Form.FLAG and not configuration.is_complete
    return None if is_doubtful else configuration.form


def _config_file(configuration: Configuration) -> str:
    """Name the config file so that a user in another directory finds it."""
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
            f"{_NAMES_IN_FILE.get(name, name)}: "
            f"{value if value in ('true', 'false') else json.dumps(value)}"
            for name, value in settings.items()
        )
        file = _config_file(configuration)
        return Step(How.START_WITH, text, place=f"Set these keys in {file}:")
    where = f" in {configuration.manifest}" if configuration.manifest else ""
    if form is Form.VARIABLE:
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
