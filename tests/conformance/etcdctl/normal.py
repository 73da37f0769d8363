"""What differs between two runs of the same server, made the same."""

import re
from collections.abc import Mapping

# A script grants its leases for 5000 s; what is left of one says how slow the
# machine is.
_REMAINING_S = r"49\d\d"

_REPLACEMENTS = [
    (re.compile(pattern, re.MULTILINE), text)
    for pattern, text in (
        # Of the client's log about a call that failed: the call's code and text.
        (
            r'^\{"level":"warn",.*"attempt":(\d+),"error":"(.*)"\}$',
            r"attempt \1: \2",
        ),
        (r'"ts":("[^"]*"|[\d.]+)', '"ts":TIME'),
        (r"\b((?:v3@v)?3\.[4-7])\.\d+", r"\1.x"),  # which patch release it is
        # Older patch releases of etcdctl print the term twice.
        (r'^("RaftIndex" : \d+\n)"RaftTerm" : \d+\n', r"\1"),
        # The version of the storage: etcd writes it up to 5 s after its first start.
        (r"(\b3\.[67]\.x(?:,| [|│])) +3\.\d\.x\b", r"\1 STORAGE"),
        (r'("(?:storageV|etcd-v)ersion":|"StorageVersion" : )"[^"]*"', r"\1STORAGE"),
        (r"^Server version .*\n", ""),
        (r'(took = |"took":"?|"Took" : )[\d.]+[µmn]?s?', r"\1TIME"),
        (r"[\d.]+[µmn]s( [|│])", r"TIME\1"),
        (r"(took )[\d.]+[µmn]?s$", r"\1TIME"),
        (r"\b\d+%", "SHARE"),  # of free pages
        (rf"\b{_REMAINING_S}(?!\d)", "4999"),
        # A keep-alive renews again while the next command of its script starts.
        (r"^((.* keepalived with .*\n)\2)\2+", r"\1"),
        (r'"(raftIndex|raftAppliedIndex)":\d+', r'"\1":INDEX'),
        (r'"(RaftIndex|RaftAppliedIndex)" : \d+', r'"\1" : INDEX'),
        (r"((?:true|false)), \d+, \d+, \d+,", r"\1, TERM, INDEX, INDEX,"),
        (
            r"((?:true|false) ([|│]) *\d+) [|│] *\d+ [|│] *\d+ [|│]",
            r"\1 \2 INDEX \2 INDEX \2",
        ),
        (r'"(dbSize|dbSizeInUse|totalSize)":\d+', r'"\1":SIZE'),
        (r'"(DBSize|DBSizeInUse|Size)" : \d+', r'"\1" : SIZE'),
        (r"\d+(\.\d+)? [kM]?B\b", "SIZE"),
        (r"(Member|cluster) +", r"\1 "),  # ids are padded to 16 digits
        (r"  alarm:", " alarm:"),  # Go's protobuf text varies its spaces by build
        # Members come sorted by id, and that of a new one is made from the time.
        (r'(ETCD_INITIAL_CLUSTER)=".*"', r"\1=MEMBERS"),
        # The client's locks and elections have leases of their own.
        (r"/[0-9a-f]{12,16}$", "/LEASE"),
        (r"/[0-9a-f]{12,16} ", "/LEASE "),
        # The columns of a table are as wide as what was replaced in them.
        (r"^[|+│┌├└].*$", lambda row: re.sub(r"([ ─-])\1+", r"\1", row[0])),
    )
]

_GRANTED = re.compile(r'lease ([0-9a-f]{16}) granted|"ID"\s*:\s*(\d+)[,\n]+"?TTL')
_ADDED = re.compile(r"Member +([0-9a-f]+) added")


class Names:
    """The names that a script has for what is new in every run.

    Args:
        names: name -> how it is written in this run, first as commands take it.
    """

    def __init__(self, names: Mapping[str, tuple[str, ...]]) -> None:
        self._names = dict(names)
        self._lease_ids: list[int] = []

    def learn(self, output: str) -> None:
        """Name the leases and the members that `output` says are new."""
        for hexadecimal, decimal in _GRANTED.findall(output):
            lease_id = int(hexadecimal, 16) if hexadecimal else int(decimal)
            if lease_id not in self._lease_ids:
                self._lease_ids.append(lease_id)
                name = f"LEASE{len(self._lease_ids)}"
                self._names[name] = f"{lease_id:016x}", str(lease_id)
        for member_id in _ADDED.findall(output):
            self._names["NEW"] = member_id, str(int(member_id, 16))

    def put_in(self, text: str) -> str:
        """Replace the names in a command by what they stand for."""
        for name, (value, *_) in self._names.items():
            text = re.sub(rf"\b{re.escape(name)}\b", value, text)
        return text

    def normal(self, output: str) -> str:
        """Put the names into `output`, and take out what no two runs share."""
        for name, values in self._names.items():
            for value in values:
                output = output.replace(value, name)
        for pattern, text in _REPLACEMENTS:
            output = pattern.sub(text, output)
        return output
