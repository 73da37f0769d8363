"""Reads and records metrics over time.

prometheus   chooses the queries that read a period
api          sends them to Prometheus or a compatible server
query_range  its responses, live or saved
recorder     samples a member for `miniet record`
recording    the file that it writes
"""
