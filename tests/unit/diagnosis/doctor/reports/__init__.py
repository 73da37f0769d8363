"""The doctor's reports on stored members of real etcds, kept whole as text files.

    python -m tests.unit.diagnosis.doctor.reports

rewrites the files. Read their diff: it shows what a change adds, and what it removes.
The command first records each member in `loads.py` that has no stored evidence.
"""

import json
import lzma
from pathlib import Path

import miniet
from miniet.diagnosis.evidence import Evidence
from miniet.diagnosis.pages.doctor_page import doctor_page
from miniet.report import text
from tests.unit.diagnosis.doctor.reports.loads import LOADS

FOLDER = Path(__file__).parent


def readings_of(name):
    """Return a member's evidence, by where it was read."""
    stored = json.loads(lzma.decompress((FOLDER / f"{name}.json.xz").read_bytes()))
    return {where: Evidence.from_json(each) for where, each in stored.items()}


def reports_of(name):
    """Return the brief report of each reading, and the first one's verbose report."""
    readings = list(readings_of(name).items())
    brief = [_report(*each, is_brief=True) for each in readings]
    verbose = _report(*readings[0], is_brief=False)
    return "\n".join([f"# {LOADS[name].run.__doc__}\n", *brief, verbose])


def _report(where, evidence, *, is_brief):
    diagnosis = miniet.diagnose(evidence)
    page = text.write(doctor_page(evidence.capture, diagnosis, is_brief=is_brief))
    kinds = ", ".join(each.kind for each in diagnosis.findings) or "no findings"
    return f"## {where}{'' if is_brief else ', --verbose'}: {kinds}\n\n{page}"
