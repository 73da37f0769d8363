"""Reads a running server through its API and HTTP pages.

live          `collect` for an endpoint: adds the host and the keys to `miniet.probe`
key_pages     keys by prefix, in the ranges that `key_walk` plans
small_scan    the same for the doctor, within a fixed cost
"""
