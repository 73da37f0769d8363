"""Converts between a process's `Settings` and the `Configuration` in its evidence."""

import re
from collections.abc import Mapping

from miniet.diagnosis.evidence.model import Configuration, Setting
from miniet.memory.predict.go_model import parse_go_limit
from miniet.probe.flags import GO_VARIABLES, KEPT, Form, Settings, parse_flag

DISTINCTIVE = KEPT - {"name", "data-dir", "wal-dir", "enable-pprof", "auth-token"}
"""The flags in `KEPT` that other programs do not have, and that therefore identify
etcd."""


def configuration_of(
    read: Settings, origin: str, variables: Mapping[str, str] | None = None
) -> Configuration:
    """Return the flags that are safe to record, plus Go's runtime variables."""
    settings = {
        # Keep only the token type of --auth-token. The remainder holds the paths of
        # its keys.
        name: Setting(
            value.partition(",")[0] if name == "auth-token" else value,
            read.forms.get(name, Form.REPORTED),
            origin,
        )
        for name, value in read.values.items()
        if name in KEPT and value
    }
    forms = [each.form for each in settings.values() if each.form is not Form.REPORTED]
    usual = max(forms, key=forms.count, default=None)
    for name in GO_VARIABLES:
        if value := (variables or {}).get(name, ""):
            settings[name] = Setting(value, Form.VARIABLE, origin)
    return Configuration(
        settings=settings,
        is_complete=read.is_whole,
        form=Form.CONFIG_FILE if read.config_file else usual,
        config_file=read.config_file,
        ignored=read.ignored,
    )


def settings_of(configuration: Configuration) -> Settings:
    """Convert the flags stored in the evidence to `Settings`, which parses them."""
    values = {name: each.value for name, each in configuration.settings.items()}
    forms = {name: each.form for name, each in configuration.settings.items()}
    return Settings(values, configuration.is_complete, forms)


def is_valid(name: str, text: str) -> bool:
    """Return False if etcd or Go would reject this value of a recorded setting."""
    if name == "GOGC":
        return bool(re.fullmatch(r"off|[-+]?[0-9]+", text))
    if name == "GOMEMLIMIT":
        return text == "off" or parse_go_limit(text) is not None
    return name not in KEPT or parse_flag(name, text) is not None
