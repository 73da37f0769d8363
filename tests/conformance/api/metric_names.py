"""The metrics that etcd has after some use: their names, kinds and labels.

`python -m tests.conformance.api.metric_names` asks real etcds and writes
`metric_names.txt`, to be read as a diff before it is committed.
"""

import re
import tempfile
import urllib.error
import urllib.request
from pathlib import Path

from miniet.releases import CURRENT
from tests.support.api_client import ApiClient
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd

RECORD = Path(__file__).with_suffix(".txt")

_WRITES_BEFORE_FIRST_CUT = 110
"""etcd 3.7 has two of its metrics only after its log was cut."""


def metrics_of(endpoint: str) -> set[str]:
    """Use a fresh server a little; return a line for each of its metrics."""
    with ApiClient(endpoint) as client:
        for _ in range(_WRITES_BEFORE_FIRST_CUT):
            client.put(b"a")
        client.range(b"a")
        client.compact(2, physical=True)
        client.call("Alarm", action="ACTIVATE", alarm="NOSPACE", memberID=1)
    for path in ("health", "readyz"):
        try:
            urllib.request.urlopen(f"http://{endpoint}/{path}").close()
        except urllib.error.HTTPError as error:
            error.close()  # the alarm; or 3.4, which has no probes
    with urllib.request.urlopen(f"http://{endpoint}/metrics") as page:
        return _lines(page.read().decode())


def _lines(page: str) -> set[str]:
    kinds = dict(re.findall(r"^# TYPE (\S+) (\S+)$", page, re.MULTILINE))
    labels: dict[str, set[str]] = {name: set() for name in kinds}
    for name, inner in re.findall(r"^(\w+)(?:\{(.*)\})? ", page, re.MULTILINE):
        family = name if name in kinds else re.sub(r"_(bucket|sum|count)$", "", name)
        labels[family].update(re.findall(r'(\w+)="', inner))
    return {
        " ".join([name, kind, *sorted(labels[name] - {"le", "quantile"})])
        for name, kind in kinds.items()
    }


def recorded() -> dict[str, set[str]]:
    """Return the lines of each release."""
    found: dict[str, set[str]] = {release: set() for release in CURRENT}
    for line in RECORD.read_text("utf-8").splitlines():
        releases, _, metric = line.partition(": ")
        for release in releases.split():
            found[release].add(metric)
    return found


def text_of(metrics: dict[str, set[str]]) -> str:
    """Write the record: in front of each metric, the releases that have it."""
    lines = sorted(set().union(*metrics.values()))
    return "".join(
        f"{' '.join(each for each in metrics if line in metrics[each])}: {line}\n"
        for line in lines
    )


def metrics_of_etcd(release: str, directory: Path) -> set[str]:
    """Ask a fresh etcd of this release."""
    binary = find_binary("etcd", release)
    assert binary is not None, f"there is no etcd {release}"
    with RealEtcd(directory / release, binary=binary) as etcd:
        return metrics_of(etcd.client_url.removeprefix("http://"))


def main() -> None:
    """Record the metrics of real etcds."""
    with tempfile.TemporaryDirectory() as directory:
        found = {each: metrics_of_etcd(each, Path(directory)) for each in CURRENT}
    RECORD.write_text(text_of(found), "utf-8")


if __name__ == "__main__":
    main()
