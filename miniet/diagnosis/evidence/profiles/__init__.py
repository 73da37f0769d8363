"""Reads Go heap profiles.

parser      binary profiles, `?debug=1` text and the output of `pprof top`
programs    recognizes the profiles of other programs
components  sums a profile by etcd component
"""
