"""Parses saved text other than logs and profiles.

documents  detects the kind of a text and calls its parser
signs      quick checks that rule out most files of a bundle before parsing
scrapes    `/metrics`
manifests  pods, Helm values, Compose files and config files
commands   unit files, environment files and command lines
settings   shared by manifests and commands: sizes, and notes on unread settings
volumes    data on a memory-backed volume
described  kubectl's text output
status     `etcdctl endpoint status`
alarms     `etcdctl alarm list`
"""
