"""Reads the operating system's facts about a member.

access        reads the files of this machine
collector     a script for nodes without Python, and the reader of its output
etcd_process  finds the process, its arguments and its data directory
host          the process's memory cgroup, files on tmpfs and clients
sockets       the kernel's tables of TCP sockets
"""
