"""Ablation tests, which remove sources of evidence from `miniet doctor`.

Less evidence must never lead to a lower memory limit or a healthier verdict.
"""
