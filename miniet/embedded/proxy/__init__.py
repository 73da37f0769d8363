"""Proxies (gates) in front of a server's ports. They work for a real etcd too.

gate             the proxies for peer and client traffic
gates            runs them in a child process
gate_faults      refuses or silences a port's clients
second_endpoint  a proxy whose faults affect only its own clients
"""
