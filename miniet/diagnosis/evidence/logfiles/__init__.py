"""Reads log files line by line, in bounded memory.

digest         etcd's own log
slow_requests  groups the slow requests in it
kills          OOM kills in the logs of the kernel and of systemd
events         joins the logs of one member
times          the time formats of all of them
"""
