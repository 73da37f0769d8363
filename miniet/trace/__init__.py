"""Trace a server's memory during a block of code."""
