"""The options that add a Prometheus server to a command's sources."""

import re
import time
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
from functools import wraps
from pathlib import Path
from typing import Any

import click

from miniet.cli.types import Duration
from miniet.client import Credentials
from miniet.common.decoding import decode
from miniet.common.units import parse_seconds
from miniet.diagnosis.evidence import Prometheus


class _Period(Duration):
    """A duration that warns about a bare number: `24` is rarely meant as seconds."""

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> Any:
        seconds = super().convert(value, param, ctx)
        if isinstance(value, str) and not value.strip()[-1].isalpha():
            click.echo(
                f"miniet: warning: --since {seconds:g} has no unit, so it means "
                "seconds; for hours or days, write 24h or 7d",
                err=True,
            )
        return seconds


_DAY_S = 86400
_FILE = click.Path(exists=True, dir_okay=False)
_OPTIONS: dict[str, dict[str, Any]] = {
    "prometheus": {"metavar": "URL", "help": "Read past metrics from Prometheus."},
    "since": {
        "type": _Period(least=1),
        "metavar": "DURATION",
        "help": "Length of the period to read. [default: 24h]",
    },
    "until": {
        "metavar": "TIME",
        "help": "End of the period: 2025-03-01T04:00Z, or 2h for two hours ago. "
        "[default: now]",
    },
    "selector": {
        "metavar": "LABELS",
        "help": "Label matchers, such as 'job=\"etcd\"'. [default: every etcd]",
    },
    "prometheus-token-file": {"type": _FILE, "help": "Bearer token for Prometheus."},
    "prometheus-header": {
        "metavar": "HEADER",
        "multiple": True,
        "help": "HTTP header, such as 'X-Scope-OrgID: TENANT'. May be repeated.",
    },
    "prometheus-cacert": {"type": _FILE, "help": "CA certificate of Prometheus."},
    "prometheus-cert": {"type": _FILE, "help": "Client certificate for Prometheus."},
    "prometheus-key": {"type": _FILE, "help": "Private key of --prometheus-cert."},
}


def prometheus_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options; place this decorator above `sources_argument`."""

    @wraps(command)
    def run(*args: Any, sources: tuple[Any, ...], **options: Any) -> Any:
        values = {name: options.pop(name.replace("-", "_")) for name in _OPTIONS}
        given = {
            name: value for name, value in values.items() if value not in (None, ())
        }
        if "prometheus" in given:
            sources = (*sources, _source(given))
        elif given:
            raise click.UsageError(f"--{next(iter(given))} needs --prometheus.")
        return command(*args, sources=sources, **options)

    for name, settings in reversed(_OPTIONS.items()):
        run = click.option(f"--{name}", **settings)(run)
    return run


def _source(given: dict[str, Any]) -> Prometheus:
    file = given.get("prometheus-token-file")
    token = Path(file).read_bytes() if file else b""
    tls = {n: given.get(f"prometheus-{n}", "") for n in ("cacert", "cert", "key")}
    if bool(tls["cert"]) != bool(tls["key"]):
        raise click.UsageError("Pass both --prometheus-cert and --prometheus-key.")
    return Prometheus(
        given["prometheus"],
        since_s=given.get("since", _DAY_S),
        until_s=_time(given["until"]) if "until" in given else None,
        selector=given.get("selector", ""),
        token=decode(token).strip(),
        tls=Credentials(**tls),
        headers=dict(map(_header, given.get("prometheus-header", ()))),
    )


def _header(text: str) -> tuple[str, str]:
    """Parse `Name: value` or `Name=value`."""
    if found := re.fullmatch(r"\s*([^:=\s]+)\s*[:=](.*)", text, re.DOTALL):
        return found[1], found[2].strip()
    raise click.BadParameter(
        "use 'Name: value', such as 'X-Scope-OrgID: TENANT'.",
        param_hint="--prometheus-header",
    )


def _time(text: str) -> float:
    """Parse a date (UTC by default), a Unix time or an age, into a Unix time."""
    with suppress(ValueError):
        return float(text)
    with suppress(ValueError):
        moment = datetime.fromisoformat(text.removesuffix("UTC").strip())
        return moment.replace(tzinfo=moment.tzinfo or UTC).timestamp()
    with suppress(ValueError):
        return time.time() - parse_seconds(text)
    raise click.BadParameter(
        f"{text!r} is not a time; use 2025-03-01T04:00Z or 2h.", param_hint="--until"
    )
