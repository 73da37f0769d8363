"""Checks of the repository: its manual, imports, releases and planted bugs."""
