# Type checkers cannot follow the alias that makes `miniet.evidence` importable.
from miniet.diagnosis.evidence import *  # noqa: F403
