"""Each recipe of docs/testing.md passes as a user's test file."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.repository.docs.examples import blocks
from tests.support.binaries import find_binary

pytest_plugins = ["pytester"]

PAGE = Path(__file__).parents[3] / "docs/testing.md"


def run_recipes(pytester, *options):
    recipes = [block.text for block in blocks(PAGE) if block.language == "python"]
    pytester.makepyfile(**{f"test_{n}": text for n, text in enumerate(recipes)})
    result = pytester.runpytest_subprocess("-Werror", "--strict-markers", *options)
    return result, "".join(recipes).count("def test_")


@pytest.mark.extended
@pytest.mark.parametrize(
    "process", ["false", pytest.param("true", marks=pytest.mark.extended)]
)
def test_recipes_pass(pytester, process):
    result, count = run_recipes(pytester, "-o", f"etcd_process={process}")
    result.assert_outcomes(passed=count)


def test_symlink_recipe_makes_the_etcd_command_run_miniet(tmp_path):
    [recipe] = (each.text for each in blocks(PAGE) if "ln -s" in each.text)
    path = os.pathsep.join([str(Path(sys.executable).parent), *os.get_exec_path()])
    output = subprocess.check_output(
        ["sh", "-ec", f"{recipe}\ncommand -v etcd"],
        cwd=tmp_path,
        env={"PATH": path},
        text=True,
    )
    assert output.startswith("etcd Version: 3.6")
    assert output.endswith("/.miniet-bin/etcd\n")


LOCK_RECIPES = [each.text for each in blocks(PAGE) if "import aetcd" in each.text]
REPEAT = """
import pytest

@pytest.fixture(autouse=True, params=range(200))
def repeat():
    pass
"""


@pytest.mark.extended
def test_lock_recipe_fails_if_the_watch_ignores_start_revision(pytester):
    pytester.makeconftest("""
        import aetcd

        watch_once = aetcd.Client.watch_once

        def from_the_present(self, key, start_revision, **options):
            return watch_once(self, key, **options)

        aetcd.Client.watch_once = from_the_present
    """)
    pytester.makepyfile(LOCK_RECIPES[0].replace("timeout=10", "timeout=0.2"))
    result = pytester.runpytest_subprocess()
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(["E *TimeoutError"])


@pytest.mark.slow
@pytest.mark.timeout(1800)
def test_lock_recipes_pass_200_times_under_cpu_load(pytester):
    pytester.makeconftest(REPEAT)
    pytester.makepyfile(**{f"test_{n}": text for n, text in enumerate(LOCK_RECIPES)})
    with subprocess.Popen([sys.executable, "-c", "while True: pass"]) as load:
        try:
            result = pytester.runpytest_subprocess("-Werror", "-q")
        finally:
            load.kill()
    result.assert_outcomes(passed=400)


@pytest.mark.etcd
@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("release", ["3.4", "3.5", "3.6", "3.7"])
def test_recipes_pass_on_etcd_or_are_skipped(pytester, release):
    binary = find_binary("etcd", release) or pytest.skip(f"needs etcd {release}")
    result, count = run_recipes(pytester, "-o", f"etcd_binary={binary}")
    passed = 4 + (release == "3.5")  # one recipe asks for 3.5
    result.assert_outcomes(passed=passed, skipped=count - passed)
