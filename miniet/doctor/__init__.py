"""Diagnose a member: find what stops it or uses its memory, and how to fix that.

    Capture ──► Case ──► rules (`*_findings`) ──► Finding ──► steps (`remedies`)

`diagnosis` lists and runs the rules. This package performs no I/O: `miniet.evidence`
collects the facts and `miniet.report` presents the result.
"""
