"""Child processes that end with this program: servers, members and proxies.

process   starts, signals and waits for a child
pipe      carries calls to it
launch    the command that runs a module of miniet
"""
