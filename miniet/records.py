"""Deprecated: import `dataclass` from the standard library."""

from dataclasses import dataclass

__all__ = ["dataclass"]
