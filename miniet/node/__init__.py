"""The toy node: etcd's five structures in one object. Start with `toy_node.py`.

    toy_node     `ToyNode`: the numbered steps of a request
    requests     converts results and errors to etcd's messages
    events       the client's end of a watch
    settings     the constructor's arguments
    limits       what the node leaves to `Server`, and the guards that enforce it
    estimate     the heap that etcd would need for the same contents
    key_arrays   for that estimate, the arrays that compactions leave in etcd's keyIndex
    grpc_server  serves a node to etcdctl: `python -m miniet.node`

Storage logic does not belong here; the node shares it with the full server.
"""
