"""Other people's clients, tested by their own tests, on etcd and on miniet.

    python -m tests.integration.clients [NAME ...]

A client's tests say what its authors rely on. Each suite runs once against a real etcd
and once against miniet, which answers as the same release; what passes on etcd must
pass on miniet. What fails on both is the suite's own matter. A suite that is written
for three members gets three.

Nothing of theirs is kept in this repository. `suite.py` says what a suite is;
`python_suites.py` has the Python clients, from PyPI; `kubernetes.py` the API server's
tests, from its Go module; `patroni.py` lets Patroni fail over from one PostgreSQL to
the other. Sources and environments are in `~/.cache/miniet/clients`, installed again
when their row in the table changes. `README.md` has the last results.
"""
