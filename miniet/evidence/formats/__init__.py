"""Parses saved text other than logs and profiles.

documents  detects the kind of a text and calls its parser
scrapes    `/metrics`
manifests  pods, unit files, config files and command lines
status     `etcdctl endpoint status`
"""
