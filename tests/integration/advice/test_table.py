"""The table that people read is what the rules say today."""

from tests.integration.advice.table import README, table


def test_advice_table_in_the_readme_is_up_to_date() -> None:
    assert README.read_text("utf-8") == table(), (
        "run python -m tests.integration.advice"
    )
