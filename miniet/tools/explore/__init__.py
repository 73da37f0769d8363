"""`miniet explore`: a browser page that draws a throwaway server as it changes.

    browser ──► server ──► explorer ──► actions ──► sandbox ──► `Server` or `Cluster`
                              ├─► lessons             ├─► readers
                              └─► moments             └─► members ──► rss

server     the page and its routes
explorer   runs one action at a time; keeps the history and the place in a lesson
lessons    scripted actions, with the text that explains each result
moments    a row of the history, with all that is needed to draw it again
actions    validates an action, runs it and describes the result
sandbox    the members, their clients and a paused put
readers    clients that the user can stall: watchers and ranges
members    inspects one member after each change
rss        replays a member's requests in `miniet.memory.predict.simulation`
projection simulates a larger load, whose settings the reader can change
projector  the process that runs the projection

The page only draws what it receives; `report/html/assets/write_path.js` draws an
`Inspection`. No action takes an address or a path, so actions reach only the sandbox.

A put action takes a key of up to 128 bytes and up to 200 values of at most 1 MiB, 16
MiB in total. The page opens up to four watchers and four slow ranges, keeps 24 rows of
history, and draws up to 16 items of each structure. On the sandbox's endpoint,
`inspect`, `memory` and `predict --server` report the same sizes as the page.

The server has a quota of 64 MiB, and does not sync its files. The Followers and Crash
lessons have endpoints of their own. The Step action needs a single member, and its
client never times out. A slow range does not delay a response of less than 64 KiB.
Advancing the clock also shortens the 30 s for which a leader delays log truncation
after sending a snapshot.

The size of etcd's data directory includes a spare WAL segment, which miniet lacks. The
sizes of its `db` can be off by a few values or by a step of 16 MiB. The simulation sets
no `GOMEMLIMIT`, and omits the kernel's own memory. It shows neither the CPU time that a
lower `GOGC` costs, nor the slowdown from reading evicted pages again.
"""
