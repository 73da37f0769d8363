"""`miniet.compare_memory`: runs one experiment on the toy node and on a real etcd.

run              starts the two sides, and runs the stages on each
arguments        checks the binary and the settings, and converts them to flags
etcd_calls       offers the node's methods for a real etcd
mirror           keeps a second etcd in the same state, to measure its heap
mirrored_calls   the experiment's client, which feeds the mirror
meters           measures a stage on the node, or on the two etcds
heap             splits a real etcd's live heap into the structures
revisions        counts the revisions in a real etcd's backend
result           the readings of each stage, and their table
notes            what each row holds, what bounds it and what frees it
remarks          what a run could not measure, and why
"""
