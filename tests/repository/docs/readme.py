"""Follow the README from top to bottom, scaled down, in this clone.

    .venv/bin/python -m tests.repository.docs.readme

CI does so before it installs the development tools, which would hide a missing package.
So this module needs only miniet. `make test-compiled` runs it on the compiled build.
Servers get free ports.
"""

import os
import re
import shlex
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.request import ProxyHandler, build_opener

from miniet.common.compiled import INTERPRETED_VARIABLE, is_compiled
from tests.repository.docs.examples import ROOT, blocks, traced_experiment
from tests.support.binaries import find_binary
from tests.support.toy_node import ToyNode
from tests.support.trace_command import trace_command

SMALLER = {
    "make demo": "make demo ARGS=--scale=0.01",
    "seq 1000": "seq 10",
    "range(1000)": "range(10)",
    'experiment, "etcd")': "experiment)",
    "compact 1001": "compact 11",
    "deadline=None": "deadline=None, max_examples=3",
    "miniet trace": shlex.join(
        [*trace_command(), "--listen-client-urls=http://127.0.0.1:0"]
    ),
}
INLINE = {
    "python -m miniet.node": "",
    "miniet doctor": "localhost:2379",
    "miniet check compaction": "--seed=1 --histories=1",
    "miniet inspect": "localhost:2379",
    "miniet predict": "--puts=10",
    "miniet lab": "run write-path --scale=0.01 --out={scratch}/lab",
}
"""Arguments for the commands that the README only names."""
LAWS = "pytest tests/property/compaction/test_memory_laws.py -k not_shrink_the_raft_log"
COMPILED = {
    "make demo ARGS=": "python -m miniet.cli.demo ",
    ". .venv/bin/activate": "miniet --version | grep compiled",
    # A program of the user that traces must ask for the sources; see docs/tracing.md.
    "pytest tests/": f"{INTERPRETED_VARIABLE}=1 python -m pytest tests/",
}
"""The compiled build has no .venv, and no `pytest` script."""


def run(script):
    """Run a script in this environment; exit if it fails or lacks a package."""
    done = subprocess.run(
        ["sh", "-ec", script],
        cwd=ROOT,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=900,
    )
    # One history is too few for a verdict.
    is_short = "--histories=1" in script and "inconclusive" in done.stdout.lower()
    if done.returncode != (2 if is_short else 0) or "pip install" in done.stdout:
        sys.exit(f"README: this fails:\n{script}\n{done.stdout}")
    sys.stdout.write(f"README: ok: {script.splitlines()[0]}\n")


@contextmanager
def serving(scratch):
    """Run the README's standalone server, and yield its endpoint."""
    line = re.search(r"`(miniet serve --.*?)`", (ROOT / "README.md").read_text("utf-8"))
    words = line[1].split()
    words += [f"--{n}-client-urls=http://127.0.0.1:0" for n in ("listen", "advertise")]
    with subprocess.Popen(
        words, cwd=scratch, stderr=subprocess.PIPE, text=True
    ) as server:
        try:
            found = (re.search(r"client_urls=http://(\S+)", n) for n in server.stderr)
            yield next(filter(None, found))[1]
        finally:
            server.terminate()


def scripts(scratch):
    """Yield the shell script of each example; Python code is saved in `scratch`."""
    changes = SMALLER | {"trace.html": str(scratch / "trace.html")}
    if is_compiled():
        changes |= COMPILED

    def changed(text):
        for old, new in changes.items():
            text = text.replace(old, new)
        return text

    for block in blocks(ROOT / "README.md"):
        text = changed(block.text)
        if block.language == "python":
            file = scratch / "example.py"
            file.write_text(text)
            program = "python -m pytest" if "def test_" in text else "python"
            if is_compiled() and re.search("tracemalloc|compare_memory", text):
                program = f"{INTERPRETED_VARIABLE}=1 {program}"
            yield f"{program} {file}"
        elif block.language == "sh":
            # CI runs `make test` afterwards, because it installs the development tools.
            yield from (line for line in text.splitlines() if "make test" not in line)
    yield from map(changed, (". .venv/bin/activate", LAWS, traced_experiment()))
    yield from re.findall(
        r"`(miniet demo .+?)`", (ROOT / "README.md").read_text("utf-8")
    )
    yield "python miniet/tools/demo/five_structures.py"
    for command, arguments in INLINE.items():
        yield f"{command} {arguments.format(scratch=scratch)}"


def explore():
    words = ["miniet", "explore", "--port=0"]
    with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as explorer:
        try:
            url = re.search(r"http://\S+", explorer.stdout.readline())[0]
            with build_opener(ProxyHandler({})).open(url) as page:
                assert b"tracemalloc measures" in page.read()
        finally:
            explorer.terminate()
    sys.stdout.write("README: ok: miniet explore\n")


def main():
    etcdctl = find_binary("etcdctl", "3.6")
    path = [Path(sys.executable).parent, *os.get_exec_path()]
    path += [Path(etcdctl).parent] if etcdctl else []
    os.environ["PATH"] = os.pathsep.join(map(str, path))
    with TemporaryDirectory() as scratch:
        for script in scripts(Path(scratch)):
            if "localhost:2379" in script:
                with serving(scratch) as endpoint:
                    run(script.replace("localhost:2379", endpoint))
            elif "miniet.node" in script:
                with ToyNode(scratch, script.split()) as node:
                    run(f"etcdctl --endpoints={node.endpoint} put key value")
                    node.row(entries=2)
            else:
                run(script)
    explore()


if __name__ == "__main__":
    main()
