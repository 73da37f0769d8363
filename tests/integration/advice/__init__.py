"""The doctor's advice, carried out to the letter.

    Situation ──► Patient: miniet, or a real etcd 3.4, 3.5, 3.6
                    │  diagnosed: the finding is there
                    │  its steps are done: pasted into a shell, given to a restart
                    │  life goes on: a few writes
                    ▼  diagnosed again: the finding is gone, memory or space is free,
                       writes are accepted, nothing is lost

`situations.py` has a row for each kind of finding. `README.md` is the table of them,
written by `python -m tests.integration.advice`.
"""
