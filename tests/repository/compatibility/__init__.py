"""Programs that follow the last release's manual work, and every release's data opens.

`releases/` holds what each release wrote; `record.py` adds a release.
"""
