"""Explains why a running or stopped etcd uses so much memory, and what to do.

    evidence  collects facts from endpoints, hosts, logs and files
    doctor    splits RSS into a ledger, and derives findings and remedies
    pages     presents the result as text and HTML
    view      serves a live page of a member

Each package imports only from those above it in this list. Diagnosis is read-only.
"""
