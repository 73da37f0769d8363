"""Each recipe of docs/testing.md passes as a user's test file."""

from pathlib import Path

from tests.docs.examples import blocks

pytest_plugins = ["pytester"]

PAGE = Path(__file__).parents[2] / "docs/testing.md"


def test_recipes_pass(pytester):
    recipes = [block.text for block in blocks(PAGE) if block.language == "python"]
    pytester.makepyfile(**{f"test_{n}": text for n, text in enumerate(recipes)})
    result = pytester.runpytest_subprocess("-Werror", "--strict-markers")
    result.assert_outcomes(passed="".join(recipes).count("def test_"))
