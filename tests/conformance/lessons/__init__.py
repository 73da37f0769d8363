"""The explorer's lessons and the tour of the internals, checked on real etcds."""
