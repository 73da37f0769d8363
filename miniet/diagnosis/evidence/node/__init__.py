"""Reads the operating system's facts about a member.

collector     a script for nodes without Python, and the reader of its output
host          the process's memory cgroup, files on tmpfs and clients
"""
