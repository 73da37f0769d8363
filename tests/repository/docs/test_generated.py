"""The generated pages of the manual match the code."""

import pytest

from tests.repository.docs.examples import ROOT
from tests.repository.docs.generate import GENERATED


@pytest.mark.parametrize("name", GENERATED)
def test_generated_doc_page_is_up_to_date(name):
    assert (ROOT / name).read_text("utf-8") == GENERATED[name](), "run `make docs`"
