"""Reads what the operating system knows about a member.

access        reads the files of this machine
collector     the script for nodes without Python; reads its copy of those files
etcd_process  finds the process; its arguments and data directory
host          its memory cgroup, its files on tmpfs and its clients
sockets       the kernel's tables of TCP sockets
"""
