"""`make docs`: write the generated pages of the manual."""

from tests.repository.docs import cli, supported
from tests.repository.docs.examples import ROOT

GENERATED = {"docs/cli.md": cli.page, "docs/supported.md": supported.page}

if __name__ == "__main__":
    for name, page in GENERATED.items():
        (ROOT / name).write_text(page(), "utf-8")
