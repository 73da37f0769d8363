"""`miniet.compare_memory`: runs one experiment on the toy node and on a real etcd.

run          checks the arguments, and runs the stages on each side
meters       measures a stage on the node, or on etcd
etcd_calls   offers the node's methods for a real etcd
result       the readings, and their table
"""
