"""Reads a running server through its API and HTTP pages.

live          `collect` for an endpoint: joins the modules below
capture       a `Capture`, from miniet's own report or through `etcd_reader`
etcd_server   a real etcd's client, metrics, flags and process
etcd_counts   its counts, derived with raft_log and samples
go_heap       its Go heap, from the metrics and the profile
health        alarms, leader and members
key_pages     keys by prefix, in the ranges that `key_walk` plans
small_scan    the same for the doctor, within a fixed cost
pages         the HTTP client
"""
