"""`Result` and its parts: what a trace has recorded. None of it needs a server.

end                   the memory capture at the start or at the end
samples, marks, peak  each row's size over time, the events, and the maximum
usage, key_table      what the clients did, in total and by key
etcd_growth           the estimate for a real etcd
"""
