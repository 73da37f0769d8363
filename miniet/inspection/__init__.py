"""Shows the contents of a member's structures, from a live engine or from files."""

from miniet.inspection.model import Inspection

__all__ = ["Inspection"]
