"""What each release checks when it applies an entry, after a history of alarms.

`tests/conformance/cluster/test_alarm_rules.py` checks the table on real etcds.
"""

from tests.support.api_client import CallRefused

APPLIED, DENIED = "applied", "etcdserver: permission denied"
NO_SPACE = "etcdserver: mvcc: database space exceeded"
CORRUPT = "etcdserver: corrupt cluster"

# The outcomes of a put, a delete and a new role, from a user without permissions.
_CHECKED = (DENIED, DENIED, DENIED)
_FULL, _FULL_UNCHECKED = (NO_SPACE, DENIED, DENIED), (NO_SPACE, APPLIED, APPLIED)
_BROKEN, _BROKEN_UNCHECKED = (CORRUPT, CORRUPT, DENIED), (CORRUPT, CORRUPT, APPLIED)

# History -> outcomes up to 3.5.35, and in later releases. `+` raises an alarm and `-`
# disarms it; the digit is the ID of its member. `restart` restarts all members.
_OUTCOMES = {
    "+NOSPACE1": (_FULL_UNCHECKED, _FULL),
    "+CORRUPT1": (_BROKEN_UNCHECKED, _BROKEN),
    "+NOSPACE1 -NOSPACE1": (_CHECKED, _CHECKED),
    "+NOSPACE1 +NOSPACE2 -NOSPACE1": (_FULL_UNCHECKED, _FULL),
    "+NOSPACE1 -CORRUPT1": (_FULL_UNCHECKED, _FULL),
    "+NOSPACE1 +CORRUPT1": (_BROKEN_UNCHECKED, _BROKEN),
    "+NOSPACE1 restart": (_FULL, _FULL),
    "+NOSPACE1 restart +NOSPACE2": (_FULL, _FULL),
}
HISTORIES = tuple(_OUTCOMES)


def outcomes_after(history, version):
    """Return the outcomes of the put, the delete and the new role on `3.5.33`."""
    number = tuple(map(int, version.split(".")))
    return _OUTCOMES[history][number >= (3, 5, 36)]


def alarm_fields(step):
    """Return the fields of the `AlarmRequest` for a step such as `+NOSPACE1`."""
    action = "ACTIVATE" if step[0] == "+" else "DEACTIVATE"
    return {"action": action, "alarm": step[1:-1], "memberID": int(step[-1])}


def add_users(client):
    """Enable authentication with `root`, and `guest`, who has no permissions."""
    for name in ("root", "guest"):
        client.call("UserAdd", name=name, password="pw")
    client.call("UserGrantRole", user="root", role="root")
    client.call("AuthEnable")


def add_targets(client, number):
    """Create the keys and the lease that `try_requests` tries to delete."""
    client.call("LeaseGrant", ID=number, TTL=1000)
    client.call("Put", key=b"delete/%d" % number)
    client.call("Put", key=b"txn/%d" % number)
    client.call("Put", key=b"lease/%d" % number, lease=number)


def try_requests(client, number):
    """Return the outcomes of a put, a delete (of three kinds) and a new role."""

    def outcome(method, **fields):
        try:
            client.call(method, **fields)
        except CallRefused as error:
            return error.refusal.text
        return APPLIED

    delete = outcome("DeleteRange", key=b"delete/%d" % number)
    in_txn = {"request_delete_range": {"key": b"txn/%d" % number}}
    assert outcome("Txn", success=[in_txn]) == delete
    assert outcome("LeaseRevoke", ID=number) == delete
    return outcome("Put", key=b"put"), delete, outcome("RoleAdd", name=str(number))
