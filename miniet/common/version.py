"""The version of miniet; `miniet.releases` has the etcd versions that it emulates."""

MINIET_VERSION = "0.20.0"
