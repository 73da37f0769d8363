import lzma

from tests.unit.diagnosis.doctor.reports import FOLDER, reports_of
from tests.unit.diagnosis.doctor.reports.loads import LOADS, record

for name in LOADS:
    stored = FOLDER / f"{name}.json.xz"
    if not stored.exists():
        stored.write_bytes(lzma.compress(record(LOADS[name]).encode()))
    (FOLDER / f"{name}.txt").write_text(reports_of(name), "utf-8")
