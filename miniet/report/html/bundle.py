"""Put styles, scripts and data inside an HTML file, so that it loads nothing else."""

import json
from base64 import b64encode
from collections.abc import Iterable
from hashlib import sha256
from importlib.resources import files


def read_asset(name: str, package: str = "miniet.report.html") -> str:
    """Return the text of a file in a package's `assets` directory."""
    return (files(package) / "assets" / name).read_text("utf-8")


def script_elements(scripts: Iterable[str]) -> str:
    """Return a `<script>` element for each source text."""
    return "\n".join(f"<script>{script}</script>" for script in scripts)


def script_json(value: object) -> str:
    """Return JSON that cannot end the `<script>` element around it."""
    return json.dumps(value, separators=(",", ":")).replace("<", "\\u003c")


def content_policy(scripts: Iterable[str], *, is_served: bool) -> str:
    """Return a Content Security Policy that allows these scripts and no other host."""
    digests = (b64encode(sha256(each.encode()).digest()).decode() for each in scripts)
    allowed = " ".join(f"'sha256-{digest}'" for digest in digests)
    return (
        f"default-src 'none'; script-src {allowed}; style-src 'unsafe-inline'; "
        "img-src data:; base-uri 'none'; form-action 'none'"
        + ("; connect-src 'self'" if is_served else "")
    )
