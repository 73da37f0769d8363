"""Reads a running server through its API and HTTP pages.

live          `collect` for an endpoint: adds the host and the keys to `miniet.probe`
small_scan    the keys of a small store, within a fixed cost
"""
