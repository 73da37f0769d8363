"""A real Prometheus or VictoriaMetrics on loopback, with its own data."""

import json
import shutil
import subprocess
from contextlib import contextmanager
from functools import partial
from urllib.request import urlopen

from miniet.embedded.cluster.ports import free_ports
from tests.support.served import wait_until

IS_INSTALLED = bool(shutil.which("prometheus") and shutil.which("promtool"))
HAS_VICTORIA_METRICS = bool(shutil.which("victoria-metrics"))
_wait = partial(wait_until, what="it is ready", seconds_max=120, pause_s=0.05)


@contextmanager
def prometheus(folder, *, targets=(), interval="1s", web=None):
    """Scrape `targets`, serve what `backfill` stored, and yield the URL."""
    job = {"job_name": "etcd", "static_configs": [{"targets": list(targets)}]}
    config = {"global": {"scrape_interval": interval}, "scrape_configs": [job]}
    (folder / "prometheus.yml").write_text(json.dumps(config))
    (folder / "web.yml").write_text(json.dumps(web or {}))
    address, log = f"127.0.0.1:{free_ports(1)[0]}", folder / "prometheus.log"
    command = [
        "prometheus",
        f"--config.file={folder}/prometheus.yml",
        f"--web.config.file={folder}/web.yml",
        f"--web.listen-address={address}",
        f"--storage.tsdb.path={folder}/tsdb",
    ]
    with _running(command, log, "Server is ready"):
        yield f"{'https' if web else 'http'}://{address}"


@contextmanager
def victoria_metrics(folder, samples_by_labels):
    """Run VictoriaMetrics on samples in the format of `backfill`; yield its URL."""
    address = f"127.0.0.1:{free_ports(1)[0]}"
    command = [
        "victoria-metrics",
        f"-httpListenAddr={address}",
        f"-storageDataPath={folder}/data",
        "-retentionPeriod=100y",
    ]
    url, text = f"http://{address}", "".join(_lines(samples_by_labels, 1000))
    with _running(command, folder / "log", "starting http server"):
        _wait(lambda: _post(f"{url}/api/v1/import/prometheus", text))
        # Imported series become searchable in the background.
        count = len({line.rsplit(" ", 2)[0] for line in text.splitlines()})
        search = 'match[]={job!=""}&start=1'
        _wait(
            lambda: (
                _post(f"{url}/internal/force_flush", "")
                and _post(f"{url}/api/v1/series", search).count("__name__") == count
            )
        )
        yield url


def _post(url, text):
    try:
        with urlopen(url, text.encode()) as response:
            return response.read().decode() or "done"
    except OSError:
        return ""


@contextmanager
def _running(command, log, ready):
    with log.open("w") as file, subprocess.Popen(command, stderr=file) as process:
        try:
            _wait(lambda: ready in log.read_text() or process.poll() is not None)
            assert process.poll() is None, log.read_text()
            yield
        finally:
            process.kill()


def backfill(folder, samples_by_labels):
    """Write past samples to a Prometheus database in `folder`.

    The keys of `samples_by_labels` are target labels: `job="etcd",instance="a"`.
    """
    text = folder / "backfill.txt"
    with text.open("w") as file:
        file.writelines(_lines(samples_by_labels, 1))
        file.write("# EOF\n")
    command = ["promtool", "tsdb", "create-blocks-from", "--max-block-duration=500h"]
    command += ["openmetrics", text, folder / "tsdb"]
    subprocess.run(command, check=True, capture_output=True)
    text.unlink()


def _lines(samples_by_labels, units_per_s):
    for labels, samples in samples_by_labels.items():
        names = {}
        for sample in samples:
            for name in sample.series.keys() - names.keys():
                metric, _, own = name.partition("{")
                names[name] = f"{metric}{{{labels}{',' + own if own else '}'}"
            end = f" {sample.time_s * units_per_s}\n"
            yield "".join(f"{names[k]} {n}{end}" for k, n in sample.series.items())
