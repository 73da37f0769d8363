"""Collects facts about an etcd member, for `miniet.diagnose`.

    evidence = miniet.evidence.collect("localhost:2379")
    evidence = miniet.evidence.collect("metrics.txt", "heap.pb.gz", "etcd.log")

The package `miniet.diagnosis.evidence` has the implementation.
"""

from miniet.diagnosis.evidence import *  # noqa: F403
from miniet.diagnosis.evidence import __all__ as __all__
