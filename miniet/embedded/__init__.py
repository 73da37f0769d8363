"""Servers that run inside the caller's process, with controls for tests.

    Server ──thread──► AsyncServer ──is a──► server.Node
                           ├── faults        delays, errors, outages, the NOSPACE alarm
                           ├── time_travel   runs what is due after the clock jumps
                           ├── data          load, dump, save and restore
                           ├── security      generated certificates, initial users
                           └── trace, budget memory usage of a block of code

The controls are Python methods only. They have no RPC or route, and `miniet serve`
runs a plain `Node`, so a client cannot reach them.

Only the server's event loop touches the engine; `Server` forwards each call to it.
"""
