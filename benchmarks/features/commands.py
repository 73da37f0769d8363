"""The commands that read a server or its files. The times include Python's startup."""

import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import miniet
from features.interfaces import etcd_binary
from features.row import PREFIX, Row, Run, key_count, put_in_txns
from features.serving import ETCD, MINIET, serving, stored
from miniet.client import EtcdClient

_MINIET = sys.executable, "-m", "miniet"
KEYS = 10_000


@contextmanager
def source(name: str, run: Run) -> Iterator[str]:
    """Yield the endpoint or the path of a source with `run.size` keys."""
    target = MINIET if "miniet" in name else ETCD
    directory = stored(target, run)
    if name.startswith("running"):
        with serving(target, directory) as endpoint:
            yield endpoint
    else:
        yield str(directory.with_suffix(".db") if name == "snapshot" else directory)


def output(*words: str) -> str:
    """Run a command, and return what it printed. The doctor's findings are no error."""
    done = subprocess.run([*_MINIET, *words], capture_output=True, text=True)
    assert done.returncode in ((0, 1) if words[0] == "doctor" else (0,)), done.stderr
    return done.stdout + done.stderr


def read(command: str, name: str, expected: str, run: Run) -> None:
    """Run a command on a source; `{}` in `expected` stands for the number of keys."""
    with source(name, run) as target, run.timed():
        text = output(*command.replace("TARGET", target).split())
    assert expected.format(f"{run.size:,}") in text, text


@contextmanager
def until_interrupted(*words: str) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen(
        [*_MINIET, *words], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True
    ) as command:
        try:
            yield command
        finally:
            command.send_signal(signal.SIGINT)


def view(run: Run) -> None:
    with (
        source("running etcd", run) as endpoint,
        run.timed(),
        until_interrupted("view", endpoint) as command,
        build_opener(ProxyHandler({})).open(command.stdout.readline().strip()) as page,
    ):
        assert PREFIX.encode() in page.read()


def diff(run: Run) -> None:
    with miniet.Server() as etcd:
        client = etcd.client()
        etcd.set_tracing(True)
        etcd.capture().save("a.json")
        put_in_txns(client, run.pairs().items())
        etcd.capture().save("b.json")
    with run.timed():
        text = output("memory", "diff", "a.json", "b.json", "--html=diff.html")
    assert "Growth by source line" in text


def convert(run: Run) -> None:
    directory = stored(ETCD, run)
    with run.timed(), miniet.Server(directory, convert_etcd_data=True) as etcd:
        assert key_count(etcd.client()) == run.size


def trace(run: Run) -> None:
    """Trace single puts, from the command's start to the end of its report."""
    pairs = run.pairs()
    words = [*_MINIET, "trace", "--listen-client-urls=http://127.0.0.1:0"]
    with (
        run.timed(),
        subprocess.Popen(
            words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        ) as command,
    ):
        try:
            address = re.search(r"http://(\S+)", command.stdout.readline())[1]
            with EtcdClient(address) as client:
                for key, value in pairs.items():
                    client.put(key, value)
        finally:
            command.send_signal(signal.SIGINT)
        text = command.stdout.read()
    assert f"+{run.size:,} keys" in text, text


def predict(run: Run) -> None:
    workload = f"--puts={run.size}", f"--keys={1 + run.size // 10}"
    with run.timed():
        text = output("predict", *workload, "--compact", "--defragment", "--limit")
    assert "container memory limit" in text


def check(run: Run) -> None:
    words = "check", "compaction", f"--seed={run.seed}", f"--histories={run.size}"
    with run.timed():
        done = subprocess.run([*_MINIET, *words], capture_output=True, text=True)
    # So few histories leave the properties inconclusive, which has exit status 2.
    assert done.returncode != 1
    assert f"{run.size} histor" in done.stdout, done


def lab(run: Run) -> None:
    options = f"--scale={run.size / 100}", f"--target={etcd_binary()}", "--out=out"
    with run.timed():
        output("lab", "run", "leases", *options)
    assert Path("out/run.json").stat().st_size


_FILES = "etcd directory", "miniet directory", "snapshot"
_READERS = (
    # The command, its sources, and a text that it prints only if it has read them.
    (f"inspect TARGET {PREFIX} --prefix", (*_FILES, "running miniet"), "{} keys"),
    ("memory TARGET", ("etcd directory", "running etcd", "running miniet"), " keys"),
    ("memory capture TARGET a.json", ("running etcd",), "a.json"),
    ("keys TARGET", ("etcd directory", "snapshot", "running etcd"), PREFIX),
    ("doctor TARGET", (*_FILES, "running etcd", "running miniet"), PREFIX),
    ("doctor TARGET --html=report.html", ("running etcd",), PREFIX),
    ("predict --data TARGET", ("etcd directory",), "Predicted live heap"),
    ("predict --server TARGET", ("running etcd",), "Predicted live heap"),
    ("record TARGET -o a.rec --for 1s --interval 0.1s", ("running etcd",), "samples"),
)

ROWS = [
    *(
        Row(
            f"`miniet {command.replace(' TARGET', '')}`: {name}",
            partial(read, command, name, expected),
            KEYS,
            "keys",
        )
        for command, names, expected in _READERS
        for name in names
    ),
    Row("`miniet view`: running etcd, the first page", view, KEYS, "keys"),
    Row("`miniet memory diff --html`", diff, 300, "keys"),
    Row("`convert_etcd_data`: etcd directory", convert, KEYS, "keys"),
    Row("`miniet trace`", trace, 100, "puts"),
    Row("`miniet predict`: a workload", predict, 100_000, "puts"),
    Row(
        "`miniet check compaction`",
        check,
        1,
        "histories",
        note="Starts a process for each history, and for each restart in it",
    ),
    Row("`miniet lab run leases`: etcd", lab, 1, "% of its load"),
]
