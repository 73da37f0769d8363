"""Programs written against a release keep working, and its data still opens.

`releases/` holds what each release offered and wrote; `record.py` adds a release.
"""
