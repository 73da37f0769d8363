"""Rules that the advice on history follows for every generated member."""

import re
from dataclasses import dataclass, replace
from random import Random

import pytest

import miniet
from miniet.common.units import MIB, parse_seconds
from miniet.diagnosis.evidence.key_sizes import KeyTally
from tests.unit.diagnosis.doctor.members import configured, page, recorded, scraped
from tests.unit.diagnosis.doctor.test_retention import ALARM

SEEDS = range(150)
FORECAST = re.compile("has room for|peak write rate")

pytestmark = pytest.mark.usefixtures("short_timeline")


@dataclass
class Member:
    """A member that has written at a steady rate since startup, without compaction."""

    evidence: object
    history_share: float
    """The share of the backend that old revisions take."""
    history_fill_s: float
    """The time in which the old revisions alone would fill the quota."""
    chosen_s: float | None
    is_full: bool
    has_peak: bool


def generate(seed):
    rng = Random(seed)
    quota_mib, share = rng.choice([64, 512, 2048]), rng.choice([0.05, 0.6, 0.9, 1, 1])
    uptime_s, db_bytes = round(10 ** rng.uniform(0.5, 4.5)), share * quota_mib * MIB
    if rng.random() < 0.5:  # a few hot keys
        keys, live_bytes = rng.choice([3, 20]), rng.choice([0.001, 0.02]) * db_bytes
        rewrites = round(db_bytes / rng.choice([2000, 50_000]))
        live_bytes = min(live_bytes, keys * MIB)
    else:  # leaked keys, beside a heartbeat
        keys = round(db_bytes / rng.choice([25_000, 300_000]))
        rewrites = round(keys * rng.choice([0.04, 1, 5]))
        live_bytes = db_bytes - 100 * rewrites
    history_bytes = db_bytes - live_bytes
    evidence = scraped(
        db=db_bytes / MIB,
        keys=keys,
        puts=keys + rewrites,
        put_bytes=round(0.95 * db_bytes),
        uptime_s=uptime_s,
        series={"etcd_server_quota_backend_bytes": quota_mib * MIB, ALARM: int(share)},
    )
    if rng.random() < 0.5:
        sizes = {"live_bytes": int(live_bytes), "history_bytes": int(history_bytes)}
        evidence = replace(evidence, keys=replace(KeyTally().facts(), **sizes))
    chosen = rng.choice(["", "", "", "30s", "1m", "5m", "20m", "1", "kubernetes"])
    if chosen == "kubernetes":
        context = replace(
            evidence.context, kubernetes="/registry/", has_apiserver_compaction=True
        )
        evidence, chosen = replace(evidence, context=context), "5m"
    elif chosen:
        evidence = configured(evidence, {"auto-compaction-retention": chosen})
    # Beyond this uptime, the samples are too far apart to show a peak.
    has_peak = rng.random() < 0.7 and uptime_s <= 6000
    evidence = recorded(evidence) if has_peak else evidence
    return Member(
        evidence,
        history_share=history_bytes / db_bytes,
        history_fill_s=uptime_s * quota_mib * MIB / max(1, history_bytes),
        chosen_s=parse_seconds(chosen, 3600) if chosen else None,
        is_full=share == 1,
        has_peak=has_peak,
    )


@pytest.mark.parametrize("seed", SEEDS)
def test_advice_on_history_is_safe(seed):
    member = generate(seed)
    report, findings = page(member.evidence), miniet.diagnose(member.evidence).findings

    advised = re.findall(r"retention(?:=| to )(\d+[smh])\b", report)
    advised += map("".join, re.findall(r"retention to (\d+) ([sm])", report))
    assert all(parse_seconds(each) >= 300 for each in advised)
    if member.chosen_s and member.chosen_s <= 300:
        assert not advised
        assert not re.search("lower auto-compaction|compact sooner|Lower the", report)

    if not member.has_peak:
        assert not FORECAST.search(report)
        assert "quota-backend-bytes of at least" not in report
    # A key scan measures even a small history, but that must not explain a full quota.
    if member.history_share < 0.5 and member.is_full:
        assert not re.search("has room for|History fills", report)
    assert len(set(re.findall(r"quota-backend-bytes\D+(\d+)", report))) <= 1

    if not member.is_full:
        return
    [finding] = [each for each in findings if each.kind == "no-space"]
    assert len(re.findall(r"\.(?: |$)", " ".join(finding.evidence))) <= 3
    texts = [step.text for step in finding.steps]
    warnings = [n for n, text in enumerate(texts) if "In that case, write less" in text]
    shortest_s = min(member.chosen_s or 300, 300)
    may_refill = not member.has_peak or member.history_fill_s < 2 * shortest_s
    if member.history_share > 0.5 and may_refill:
        [place] = warnings
        assert finding.steps[place].precondition  # so it begins a paragraph
        assert not any("=periodic" in t or "disarm" in t for t in texts[:place])
    elif member.history_share > 0.5 and member.history_fill_s > 7 * shortest_s:
        assert not warnings
