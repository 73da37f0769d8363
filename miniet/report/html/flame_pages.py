"""Pages that open with flame graphs, such as the difference between two captures."""

from collections.abc import Iterable

from miniet.memory.capture import Capture
from miniet.memory.compare import compare
from miniet.report.document import Document
from miniet.report.growth import growth_page
from miniet.report.html.flame import Flame, growth_flames
from miniet.report.html.page import Page


def diff_page(before: Capture, after: Capture, peak: Flame | None = None) -> Page:
    """Return the report that compares two captures, largest flame graph first.

    Args:
        peak: the flame graph of the peak between the captures.
    """
    flames = [*growth_flames(compare(before, after)), *filter(None, [peak])]
    flames.sort(key=lambda flame: -flame.total_bytes)
    return flame_page(growth_page(before, after), flames)


def flame_page(document: Document, flames: Iterable[Flame]) -> Page:
    """Return a document as a page, below the flame graphs that are not empty."""
    return Page(
        headline=document.title,
        flames=[flame for flame in flames if flame.total_bytes],
        details=document.blocks,
    )
