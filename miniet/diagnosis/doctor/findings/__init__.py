"""The doctor's rules, with one module for each subject.

A rule reads a `Case`, and returns a `Finding` if it applies. The doctor's `diagnosis`
module runs the rules and ranks their findings.
"""
