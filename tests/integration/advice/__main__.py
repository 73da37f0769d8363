"""`python -m tests.integration.advice`: regenerate the table in `README.md`."""

from tests.integration.advice.table import README, table

README.write_text(table(), "utf-8")
