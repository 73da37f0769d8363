"""Reads saved Go heap profiles.

parser      binary profiles and the output of `pprof top`
programs    recognizes the profiles of other programs
"""
