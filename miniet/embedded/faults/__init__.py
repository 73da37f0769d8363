"""Faults inside a server, and the recording of its calls.

faults      switches each fault on and off
black_hole  silences the client connections
held_calls  holds selected calls before they run
holds       holds writes at a stage of the write path
recorder    records selected calls
methods     selects calls by method and key
results     the objects that a test gets from these blocks
waiting     waits for calls to arrive
"""
