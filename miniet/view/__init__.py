"""Serve the HTML report on loopback, with live updates and what-if predictions.

monitor   reads the members repeatedly and keeps their recent history
form      the what-if controls: text in, prediction out
server    HTTP; it sees only finished diagnoses, so no request reaches etcd
"""
