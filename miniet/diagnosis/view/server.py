"""`ViewServer`: serves the report to a browser on this machine."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any
from urllib.parse import parse_qsl

from miniet.common.terminal import escape, escape_lines
from miniet.diagnosis.pages.html_page import Age, diagnosis_page
from miniet.diagnosis.view.form import submit
from miniet.diagnosis.view.monitor import Reading
from miniet.report.html.bundle import read_asset
from miniet.report.html.page import Served
from miniet.report.html.writer import page_update, write_page
from miniet.report.local import LocalHandler, LocalServer

_QUERY_LENGTH_MAX = 1000
_asset = partial(read_asset, package="miniet.diagnosis.view")


class ViewServer(LocalServer):
    """Responds to GET requests for the page, its updates and predictions.

    Args:
        latest: returns the most recent reading.
        port: 0 for any free one.
        refresh_s: how often the page asks for an update; 0 for never.
    Raises:
        OSError: the port is not available.
    """

    def __init__(
        self, latest: Callable[[], Reading], *, port: int = 0, refresh_s: float = 0
    ) -> None:
        super().__init__(_Handler, port)
        self.latest = latest
        self.refresh_s = refresh_s


class _Handler(LocalHandler):
    server: ViewServer

    def do_GET(self) -> None:
        route = self.admit(("", "update", "what-if"))
        reading = self.server.latest()
        query = self.path.partition("?")[2]
        if route == "what-if":
            self.send_json(_what_if(reading, query))
        elif route == "update":
            update = page_update(diagnosis_page(reading.members, reading.ages))
            # Send both in one response, so that the report and the form show the same
            # reading.
            update["whatIf"] = query and _what_if(reading, query)
            self.send_json(update | ages_json(reading.ages))
        elif route == "":
            served = Served(
                section=_asset("what_if.html"),
                style=_asset("view.css"),
                scripts=[_asset("what_if.js"), _asset("live.js")],
                data=ages_json(reading.ages),
                refresh_s=self.server.refresh_s,
            )
            page = diagnosis_page(reading.members, reading.ages)
            self.send_page(write_page(page, served))


def ages_json(ages: Sequence[Age]) -> dict[str, Any]:
    """Return the age of each member's last reading, and a warning if one is missing."""
    return {
        "ages": [
            {
                "key": age.key,
                "name": escape(age.name),
                "seconds": age.age_s,
                "isStale": age.is_stale,
                "reason": escape(age.reason),
            }
            for age in ages
        ],
        "problem": escape_lines(_problem(ages)),
    }


def _what_if(reading: Reading, query: str) -> dict[str, Any]:
    """Return the prediction, or an error with the form's current measured values."""
    if len(query) > _QUERY_LENGTH_MAX:
        return {"error": "No prediction: a value is too long."}
    fields = dict(parse_qsl(query))
    members = {str(index): member for index, member in enumerate(reading.members)}
    members |= zip((age.key for age in reading.ages), reading.members, strict=False)
    member = members.get(fields.pop("member", "0"))
    if member is None:
        return {"error": "No prediction: unknown member; reload the page."}
    result: dict[str, Any] = {"time": member.diagnosis.timeline.points[-1].time_s}
    try:
        return result | submit(member.evidence, fields)
    except ValueError as error:
        result["error"] = f"No prediction: {error}."
    with suppress(ValueError):
        present = submit(member.evidence, {"release": fields.get("release", "")})
        result |= {name: present[name] for name in ("controls", "measured")}
    return result


def _problem(ages: Sequence[Age]) -> str:
    stale = [age.name for age in ages if age.is_stale and age.age_s is not None]
    unread = [age.name for age in ages if age.age_s is None]
    sentences = (
        stale and f"No response from {', '.join(stale)}; showing the last reading.",
        unread and f"Not read yet: {', '.join(unread)}.",
    )
    return " ".join(each for each in sentences if each)
