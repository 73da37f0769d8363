"""Reads log files line by line, in bounded memory.

digest         etcd's own log
slow_requests  groups the slow requests in etcd's log
kills          OOM kills in the logs of the kernel and of systemd
events         joins the logs of one member
times          the timestamp formats of all these logs
"""
