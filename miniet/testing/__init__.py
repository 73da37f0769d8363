"""Property-based tests of compaction, for any etcd v3 server."""
