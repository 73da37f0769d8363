"""Build the pages of a capture and of a diff, with their flame graphs."""

from collections.abc import Iterable

from miniet.diagnosis.doctor.ledger import Ledger
from miniet.diagnosis.report.document import Document
from miniet.diagnosis.report.html.flame import Flame, growth_flames
from miniet.diagnosis.report.html.page import Page
from miniet.diagnosis.report.pages import capture_page, growth_page
from miniet.memory.capture import Capture
from miniet.memory.compare import compare
from miniet.memory.predict.prediction import Prediction


def memory_page(
    capture: Capture, prediction: Prediction | None = None, ledger: Ledger | None = None
) -> Page:
    """Return the report of a capture, with a flame graph if tracing was on."""
    traced, flames = capture.traced, []
    if traced is not None:
        flames.append(Flame("Allocated since tracing began", traced.lines))
    return _page(capture_page(capture, prediction, ledger), flames)


def diff_page(before: Capture, after: Capture, peak: Flame | None = None) -> Page:
    """Return the report that compares two captures, largest flame graph first.

    Args:
        peak: the flame graph of the peak between the captures.
    """
    flames = [*growth_flames(compare(before, after)), *filter(None, [peak])]
    flames.sort(key=lambda flame: -flame.total_bytes)
    return _page(growth_page(before, after), flames)


def _page(document: Document, flames: Iterable[Flame]) -> Page:
    return Page(
        headline=document.title,
        flames=[flame for flame in flames if flame.total_bytes],
        details=document.blocks,
    )
