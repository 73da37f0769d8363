import pytest

from tests.unit.cli.pages.pages import GOLDEN, PAGES


@pytest.mark.parametrize("name", PAGES)
def test_page_matches_the_golden_file(name: str) -> None:
    assert PAGES[name]() == (GOLDEN / f"{name}.txt").read_text("utf-8")


@pytest.mark.parametrize("name", PAGES)
def test_page_is_ascii_and_fits_in_80_columns(name: str) -> None:
    page = PAGES[name]()
    assert page.isascii()
    # Commands stay on one line, so that they can be pasted.
    prose = [line for line in page.splitlines() if not line.startswith("  etcdctl ")]
    assert max(map(len, prose)) <= 80
