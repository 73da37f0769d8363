"""Runs an `AsyncServer` in a thread or process, and forwards blocking calls to it.

    Link ─┬─ ThreadLink ───────────────────────┬─► HostedServer
          └─ ChildLink ─► Pipe ─► child.main ──┘

`process` and `launch` start children that end with the program; `Cluster` uses them for
its members and gates. Only `hosted`, `thread_link` and `child` import the server, so a
program whose servers are all in child processes never loads it.
"""
