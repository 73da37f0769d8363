"""Reads saved sources: files, folders, archives, stdin and data directories.

files        walks a source and detects the kind of each file by its content
packed_data  temporary copies of the data directories in an archive
places       the pod, container and node that a path shows
skipped      the files that gave no evidence
streams      byte streams, and the limits on what archives expand to
stored       a member's backend and WAL
"""
