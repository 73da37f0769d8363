"""Saves and loads views: the sets of evidence that different operators can access."""

import json
import shutil
from collections.abc import Collection
from pathlib import Path

from miniet.client import Credentials
from miniet.diagnosis.evidence import Evidence, collect

from .client import PASSWORD, USER
from .incident import Incident

_SCRAPE, _PROFILE, _LOG = "metrics.txt", "heap.pb.gz", "etcd.log"
_FILE_VIEWS = {
    "files": (_SCRAPE, _PROFILE, _LOG),
    "scrape-and-log": (_SCRAPE, _LOG),
    "scrape": (_SCRAPE,),
}
_LIVE_VIEWS = {
    "host": {},
    "host-no-pprof": {"pprof": False},
    "remote": {"remote": True, "pprof": False},
}
VIEWS = ("host", "host-no-pprof", "files", "scrape-and-log", "remote", "scrape")


def credentials_for(incident: Incident) -> Credentials:
    """Return the operator's login."""
    if incident.plan.has_auth:
        return Credentials(user=USER, password=PASSWORD)
    return Credentials()


def collect_live(incident: Incident, view: str) -> Evidence:
    """Collect evidence as `miniet doctor ENDPOINT` does, with no extra hints."""
    return collect(
        incident.member.url, credentials=credentials_for(incident), **_LIVE_VIEWS[view]
    )


def save_evidence(
    incident: Incident, folder: Path, views: Collection[str] = VIEWS
) -> None:
    """Save the views: the files as etcd wrote them, live views as JSON."""
    member = incident.member
    folder.mkdir(parents=True, exist_ok=True)
    (folder / _SCRAPE).write_bytes(member.get("/metrics"))
    (folder / _PROFILE).write_bytes(member.get("/debug/pprof/heap"))
    shutil.copy(member.log, folder / _LOG)
    for view in filter(views.__contains__, _LIVE_VIEWS):
        collect_live(incident, view).save(folder / f"{view}.json")


def load_evidence(folder: Path, view: str) -> Evidence:
    """Load one saved view."""
    if view in _FILE_VIEWS:
        return collect(*(str(folder / name) for name in _FILE_VIEWS[view]))
    return Evidence.from_json(json.loads((folder / f"{view}.json").read_text()))
