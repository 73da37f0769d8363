"""Trace a server's memory during a block of code.

    tracer ──records──► data.Result ──is read by──► MemoryTrace and output

    keys      counts by key in bounded memory, and groups the keys by prefix
    data      what a trace has recorded, without any reference to the server
    output    its text, its HTML page and its chart
    tracer    observes the server

Each of these imports only from those listed before it.

A *row* is one size in the table: a component, the whole heap, or a size of the backend.
A *mark* is a server event, such as a compaction, or a point that the user has labeled.
"""
