"""Measures a first pytest run with the plugin, and the accuracy of memory budgets.

python benchmarks/embedded.py               # a first pytest run
python benchmarks/embedded.py --etcd PATH   # memory budgets against a real etcd
"""

import argparse
import compileall
import os
import random
import re
import resource
import shutil
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

import miniet
from miniet.client import EtcdClient
from miniet.common.units import parse_size, size
from miniet.memory.process import read_process

FIRST_RUN_ROUNDS = 15
FIRST_RUN_TARGET = 1.2
"""The limit for a first pytest run's CPU time, relative to `--assert=plain`."""
FIRST_RUN_FILES = {
    "test_first.py": "def test_put(etcd):\n    assert etcd.client().put('a') == 2\n",
    "miniet-0.dist-info/METADATA": "Name: miniet\nVersion: 0\n",
    "miniet-0.dist-info/RECORD": "miniet/__init__.py,,\n",
    "miniet-0.dist-info/entry_points.txt": "[pytest11]\nminiet = miniet.pytest_plugin",
}
"""One test, and the metadata that makes pytest treat miniet as an installed wheel."""
WORKLOADS = {
    "one hot key, 500 x 100 kB": (500, 1, [100_000]),
    "4,000 keys of 10 kB": (4000, 4000, [10_000]),
    "8,000 puts to 1,000 keys, mixed sizes": (8000, 1000, [200, 500, 2000, 20_000]),
    "200 keys of 10 kB": (200, 200, [10_000]),
}
"""For each workload: the number of puts, the number of keys, value sizes in bytes."""


def pytest_cpu_s(project: Path, *options: str) -> float:
    """Return the CPU time of a pytest run, after deleting pytest's cached bytecode.

    miniet's ordinary bytecode, which pip compiles at installation, is kept.
    """
    for cached in project.rglob("*-pytest-*.pyc"):
        cached.unlink()
    command = [sys.executable, "-m", "pytest", "test_first.py", *options]
    environment = {**os.environ, "PYTHONDONTWRITEBYTECODE": ""}
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    subprocess.check_output(command, cwd=project, env=environment)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def report_first_run() -> None:
    """Print the CPU time of a run of one test, just after miniet's installation."""
    with tempfile.TemporaryDirectory() as directory:
        project = Path(directory)
        shutil.copytree(Path(miniet.__file__).parent, project / "miniet")
        compileall.compile_dir(project, quiet=1)
        for name, text in FIRST_RUN_FILES.items():
            (project / name).parent.mkdir(exist_ok=True)
            (project / name).write_text(text)
        pairs = [
            (pytest_cpu_s(project), pytest_cpu_s(project, "--assert=plain"))
            for _ in range(FIRST_RUN_ROUNDS)
        ]
    first_s, plain_s = map(statistics.median, zip(*pairs, strict=True))
    ratio = statistics.median(first / plain for first, plain in pairs)
    print(
        f"A first pytest run takes {first_s:.2f} s of CPU time, or {plain_s:.2f} s "
        f"with --assert=plain.\nThe median ratio of {len(pairs)} pairs is {ratio:.2f}; "
        f"the target is at most {FIRST_RUN_TARGET}."
    )


def write(client: EtcdClient, puts: int, keys: int, sizes: list[int]) -> None:
    rng = random.Random(1)
    pairs = ((b"/app/%d" % (n % keys), bytes(rng.choice(sizes))) for n in range(puts))
    client.put_all(pairs, in_flight=4)


def compare_budget(name: str, binary: Path) -> None:
    with miniet.Cluster(1, command=[str(binary)]) as real:
        client, pid = real.client(), real.leader.pid
        release = client.status().version
        before = read_process(pid, None).resident_bytes
        write(client, *WORKLOADS[name])
        grown = read_process(pid, None).resident_bytes - before
    try:
        with miniet.Server(emulate=release) as etcd, etcd.memory_budget(0):
            write(etcd.client(), *WORKLOADS[name])
    except AssertionError as report:
        estimate = parse_size(re.findall("about (.*?),", str(report))[0])
        print(f"| {name} | {size(estimate)} | {size(grown)} | {estimate / grown:.2f} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--etcd", type=Path, help="an etcd binary to compare with")
    if binary := parser.parse_args().etcd:
        print("| Workload | Estimate | RSS growth of etcd | Ratio |\n|---|---|---|---|")
        for name in WORKLOADS:
            compare_budget(name, binary)
    else:
        report_first_run()


if __name__ == "__main__":
    main()
