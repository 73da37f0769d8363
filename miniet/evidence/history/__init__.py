"""Reads and records metrics over time.

prometheus   the HTTP API of Prometheus and of compatible servers
query_range  its responses, live or saved
recorder     samples a member for `miniet record`
recording    the file that it writes
"""
