"""Parses saved text other than logs and profiles.

documents  detects the kind of a text and calls its parser
signs      rules out most files of a bundle before that
scrapes    `/metrics`
manifests  pods, Helm values, Compose files and config files
commands   unit files, environment files and command lines
settings   what these two share: sizes, and notes on unread settings
volumes    data on a volume in memory
described  kubectl's text output
status     `etcdctl endpoint status`
alarms     `etcdctl alarm list`
"""
