"""The table of findings whose advice is followed in tests."""

from pathlib import Path

from tests.integration.advice.situations import SITUATIONS

README = Path(__file__).parent / "README.md"
_HEAD = """\
# Advice that is tested

For these [findings](../../../docs/doctor-reference.md#findings), `test_advice.py`
creates the problem, follows the doctor's advice and checks that the finding is gone.
`test_loop.py` fills etcd 3.3 to 3.7 in generated ways, follows the steps for NOSPACE
with all their conditions, and asks the doctor again. The steps may start each member
at most once. From seed 1000 on, live keys and history fill the backend together, or
the member is stopped.
It skips a release that is not on `PATH` or in the cache; conda-forge has 3.3.
`test_ordinary_day.py` runs three members under the advised flags and cgroup limit, then
restarts a follower, takes a backup and defragments. It needs root.
`test_retention.py` fills the quota in bursts, and continues each load under the
advised quota and retention. It takes about 45 minutes.
`test_less_evidence.py` diagnoses generated members with some evidence removed. It also
defragments in a cgroup under the limit that was advised from another host.
`python -m tests.integration.advice` writes this page.

| Finding | Followed on |
|---|---|
"""


def table() -> str:
    """Return the whole page."""
    kinds = dict.fromkeys(situation.kind for situation in SITUATIONS)
    return _HEAD + "".join(f"| `{kind}` | {_servers(kind)} |\n" for kind in kinds)


def _servers(kind: str) -> str:
    """Return the servers on which a situation of this kind is tried."""
    found = {
        server: None
        for situation in SITUATIONS
        if situation.kind == kind
        for server in situation.servers
    }
    names = [server if server == "miniet" else f"etcd {server}" for server in found]
    return ", ".join(names)
