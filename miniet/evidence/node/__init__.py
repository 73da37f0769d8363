"""Reads what the operating system knows about a member.

etcd_process  finds the process; its memory, arguments and data directory
host          its memory cgroup and its sockets
"""
