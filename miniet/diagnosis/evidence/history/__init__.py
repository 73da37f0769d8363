"""Reads and records metrics over time.

prometheus   chooses the queries that read a period
api          sends the queries to Prometheus or a compatible server
query_range  parses the responses, live or saved
recorder     samples a member for `miniet record`
recording    the file that the recorder writes
"""
