"""A real Prometheus on loopback, with its own configuration and data."""

import json
import shutil
import subprocess
import time
from contextlib import contextmanager

from miniet.cluster.ports import free_ports

IS_INSTALLED = bool(shutil.which("prometheus") and shutil.which("promtool"))
_START_S_MAX = 120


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
    with log.open("w") as file, subprocess.Popen(command, stderr=file) as process:
        try:
            deadline = time.monotonic() + _START_S_MAX
            while "Server is ready" not in log.read_text():
                assert process.poll() is None, log.read_text()
                assert time.monotonic() < deadline, log.read_text()
                time.sleep(0.05)
            yield f"{'https' if web else 'http'}://{address}"
        finally:
            process.kill()


def backfill(folder, samples_by_labels):
    """Store past samples, by target labels such as `job="etcd",instance="a"`."""
    text = folder / "backfill.txt"
    with text.open("w") as file:
        for labels, samples in samples_by_labels.items():
            names = {}
            for sample in samples:
                for name in sample.series.keys() - names.keys():
                    metric, _, own = name.partition("{")
                    names[name] = f"{metric}{{{labels}{',' + own if own else '}'}"
                end = f" {sample.time_s}\n"
                file.write(
                    "".join(f"{names[k]} {n}{end}" for k, n in sample.series.items())
                )
        file.write("# EOF\n")
    command = ["promtool", "tsdb", "create-blocks-from", "--max-block-duration=500h"]
    command += ["openmetrics", text, folder / "tsdb"]
    subprocess.run(command, check=True, capture_output=True)
    text.unlink()
