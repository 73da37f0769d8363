"""Serve the HTML report on loopback, with live updates and what-if predictions.

monitor   reads the members repeatedly and keeps their recent history
form      the what-if controls: text in, prediction out
local     HTTP on loopback, closed to other users and web sites
server    the routes; they see only finished diagnoses, so no request reaches etcd
"""
