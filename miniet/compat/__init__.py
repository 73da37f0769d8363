"""Old names and import paths, which keep programs for earlier releases working.

    deprecated  the tables of what has moved, and the warnings
    importing   the finder that makes old paths importable

Every layer imports this package. `miniet.retired` is not part of it, because it imports
higher layers.
"""
