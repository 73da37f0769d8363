"""Rules about the files of a member that does not run."""

from miniet.doctor.case import Case
from miniet.doctor.finding import Finding, Severity, by_hand
from miniet.units import size


def damage(case: Case) -> Finding | None:
    """Find damaged files: the server does not start on them, or data is missing."""
    damages = case.files.damages
    if not damages:
        return None
    first = damages[0]
    return Finding(
        kind="damage",
        severity=Severity.STOPPED,
        title=f"{first.path} cannot be read to its end",
        evidence=tuple(
            f"{damage.path}, from byte {damage.offset:,} on: {damage.message}."
            for damage in damages
        ),
        steps=[
            by_hand(
                "Move the directory away and restore the newest snapshot in its place, "
                "with etcdutl snapshot restore. A member of several is better removed "
                "and added anew: the others send it all they have."
            ),
            by_hand("Start the server."),
        ],
        price=(
            f"All figures here are of the part that can be read, of "
            f"{size(case.files.disk_bytes)} of backend."
        ),
    )
