"""Serve the HTML report on loopback, with live updates and what-if predictions.

monitor   reads each member in its own thread, and knows which readings are stale
roster    which members there are, and where they are read
history   one member's recent readings, diagnosed together
form      the what-if controls: text in, prediction out
server    the routes; they see only finished diagnoses, so no request reaches etcd
"""
