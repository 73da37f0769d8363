"""Turns a server, its host and its files into facts about one member."""

from miniet.evidence.capture import read_capture, set_tracing
from miniet.evidence.errors import EvidenceError
from miniet.evidence.model import Evidence

__all__ = ["Evidence", "EvidenceError", "read_capture", "set_tracing"]
