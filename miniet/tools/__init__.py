"""Optional programs that run servers to show their memory.

    comparison  `miniet.compare_memory`: one experiment on the node and on a real etcd
    demo        `miniet demo`: grows and frees each structure
    explore     `miniet explore`: a browser page that draws a live server, with lessons
    lab         `miniet lab`: ready-made scenarios, measured and predicted

No tool imports another. Their commands and flags are in `miniet.cli`.
"""
