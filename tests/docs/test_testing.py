"""Each recipe of docs/testing.md passes as a user's test file."""

from pathlib import Path

import pytest

from tests.docs.examples import blocks
from tests.support.binaries import find_binary

pytest_plugins = ["pytester"]

PAGE = Path(__file__).parents[2] / "docs/testing.md"


def run_recipes(pytester, *options):
    recipes = [block.text for block in blocks(PAGE) if block.language == "python"]
    pytester.makepyfile(**{f"test_{n}": text for n, text in enumerate(recipes)})
    result = pytester.runpytest_subprocess("-Werror", "--strict-markers", *options)
    return result, "".join(recipes).count("def test_")


@pytest.mark.parametrize(
    "process", ["false", pytest.param("true", marks=pytest.mark.extended)]
)
def test_recipes_pass(pytester, process):
    result, count = run_recipes(pytester, "-o", f"etcd_process={process}")
    result.assert_outcomes(passed=count)


@pytest.mark.etcd
@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("release", ["3.4", "3.5", "3.6", "3.7"])
def test_recipes_pass_on_etcd_or_are_skipped(pytester, release):
    binary = find_binary("etcd", release) or pytest.skip(f"needs etcd {release}")
    result, count = run_recipes(pytester, "-o", f"etcd_binary={binary}")
    passed = 8 + (release == "3.5")  # one recipe asks for 3.5
    result.assert_outcomes(passed=passed, skipped=count - passed)
