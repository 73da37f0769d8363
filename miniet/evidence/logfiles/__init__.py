"""Reads log files line by line, in bounded memory.

digest         etcd's own log
slow_requests  groups the slow requests in it
"""
