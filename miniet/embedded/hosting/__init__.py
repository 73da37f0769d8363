"""Runs an `AsyncServer` in a thread or process, and forwards blocking calls to it.

    Link ─┬─ ThreadLink ───────────────────────┬─► HostedServer
          └─ ChildLink ─► Pipe ─► child.main ──┘

Only `hosted`, `thread_link` and `child` import the server, so a program whose servers
are all in child processes never loads it.
"""
