"""Generates one incident into a folder: its evidence first, `truth.json` last."""

import json
import os
import sys
from dataclasses import asdict
from pathlib import Path
from subprocess import TimeoutExpired

from benchmarks.workloads.http2 import CallError

from .incident import run_incident
from .plan import MIB, plan_incident
from .servers import ServerError
from .views import save_evidence

ATTEMPTS = 4
RUN_ERRORS = (OSError, CallError, ServerError, TimeoutExpired)
TRUTH_FILE = "truth.json"


def generate(seed: int, folder: Path) -> str:
    """Generate an incident and return a progress line.

    If an attempt times out, or its measurements contradict its plan, it is recorded as
    rejected and a new random attempt is made. This decision does not depend on the
    doctor's diagnosis.
    """
    rejected = []
    started = _cpu_seconds()
    for attempt in range(ATTEMPTS):
        plan = plan_incident(seed, attempt)
        try:
            with run_incident(plan) as incident:
                status = incident.client.status()
                save_evidence(incident, folder)
                truth, final = incident.measure_truth()
            flaw = truth.flaw(final)
        except (TimeoutError, CallError) as error:
            if "timed out" not in (flaw := str(error)):
                raise
        if flaw:
            rejected.append(f"{plan}: {flaw}")
            sys.stderr.write(f"seed {seed}: redrawing {rejected[-1]}\n")
            continue
        seconds = round(_cpu_seconds() - started, 1)
        record = {
            "summary": str(plan),
            **asdict(truth),
            "prefixes": {p.cause: incident.prefix_of(p).decode() for p in plan.planted},
            "version": status.version,
            "is_leader": status.leader == status.header.member_id,
            "final": asdict(final),
            "plan": asdict(plan),
            "rejected": rejected,
            "cpu_seconds": seconds,
            "load_per_cpu": round(os.getloadavg()[0] / (os.cpu_count() or 1), 2),
        }
        write_json(folder / TRUTH_FILE, record)
        sizes = " + ".join(str(size // MIB) for size in truth.planted.values()) or "0"
        return f"{plan}: {sizes} MiB, peak {final.peak // MIB} MiB, {seconds} s of CPU"
    raise ServerError(f"no attempt matched its plan: {'; '.join(rejected)}")


def write_json(path: Path, record: object) -> None:
    """Write atomically: the file's presence marks a seed as done."""
    partial = path.with_suffix(".partial")
    partial.write_text(json.dumps(record, indent=1) + "\n")
    partial.replace(path)


def _cpu_seconds() -> float:
    return sum(os.times()[:4])
