"""`python -m miniet`: the command line. `Cluster` runs this file by its path."""

import os
import sys

if not __package__:
    # Find a miniet that is not installed, such as a checkout or a vendored copy. Its
    # directory comes last, so nothing in it can replace another module.
    sys.path.append(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))

from miniet.cli import run

run()
