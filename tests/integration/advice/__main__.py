"""`python -m tests.integration.advice`: write the table of findings into `README.md` anew."""

from tests.integration.advice.table import README, table

README.write_text(table(), "utf-8")
