"""The peak write rate is measured between samples, or it is unknown."""

import pytest

from miniet.common.units import MIB
from miniet.diagnosis.doctor.rates import peak_growth
from miniet.diagnosis.evidence.series import ALARM, WORKING_SET
from miniet.probe.metrics import STARTED, MetricSample

IN_USE = "etcd_mvcc_db_total_size_in_use_in_bytes"
NOSPACE = {f'{ALARM}{{alarm="NOSPACE"}}': 1}
AT_QUOTA = {"etcd_server_quota_backend_bytes": 1}


def sample(time_s, mib, *, scraped_s=None, **series):
    """Return a sample of a member that got `mib` puts of 1 MiB since startup."""
    usual = {
        STARTED: 1,
        "go_memstats_alloc_bytes_total": time_s if scraped_s is None else scraped_s,
        "etcd_mvcc_put_total": mib,
        "etcd_debugging_mvcc_total_put_size_in_bytes": mib * MIB,
        "etcd_mvcc_db_total_size_in_bytes": MIB,
    }
    return MetricSample(series=usual | series, time_s=1000 + time_s)


def every_10_s(*mibs):
    return [sample(10 * n, mib) for n, mib in enumerate(mibs)]


def peak_mib(samples, in_use_mib=0):
    return round(peak_growth(samples, in_use_mib * MIB, MIB) / MIB, 1)


@pytest.mark.parametrize("idle_count", [0, 100])
def test_peak_is_the_fastest_burst_however_long_the_member_is_idle(idle_count):
    assert peak_mib(every_10_s(*[0] * idle_count, 0, 10, 60, 60, 80)) == 5


@pytest.mark.parametrize("mibs", [(), (50,), (50, 50, 50)])
def test_peak_is_unknown_without_writes_between_samples(mibs):
    assert peak_mib(every_10_s(*mibs)) == 0


@pytest.mark.parametrize(("in_use_mib", "peak"), [(30, 1), (100, 0)])
def test_peak_is_unknown_if_most_of_the_backend_predates_the_samples(in_use_mib, peak):
    assert peak_mib(every_10_s(80, 90, 100), in_use_mib) == peak


@pytest.mark.parametrize("mib", [5, 500])
def test_counters_are_not_compared_across_a_restart(mib):
    after = [sample(20 + 10 * n, mib + 20 * n, **{STARTED: 1015}) for n in range(2)]
    assert peak_mib([*every_10_s(0, 10), *after]) == 2


@pytest.mark.parametrize("full", [NOSPACE, AT_QUOTA], ids=["alarm", "size"])
@pytest.mark.parametrize(
    ("mibs", "peak"),
    [((0, 20, 40, 60), 2), ((0, 1, 2, 3), 0), ((0, 1, 2, 50), 0)],
    ids=["steady", "in the last window", "in the last two windows"],
)
def test_peak_is_unknown_if_nospace_cut_the_burst_short(mibs, peak, full):
    assert peak_mib([*every_10_s(*mibs), sample(40, 64, **full)]) == peak


@pytest.mark.parametrize("has_container", [False, True])
def test_repeated_scrapes_do_not_inflate_the_peak(has_container):
    """Prometheus scrapes every 30 s, and the query has a step of 5 s."""
    samples = [
        sample(t, t - t % 30, scraped_s=t - t % 30, **{WORKING_SET: t * has_container})
        for t in range(0, 125, 5)
    ]
    assert peak_mib(samples) == 1


def test_samples_in_quick_succession_do_not_inflate_the_peak():
    assert peak_mib([*every_10_s(0, 10), sample(10.01, 11), sample(20, 20)]) == 1


@pytest.mark.parametrize(("gap_mib", "peak"), [(100, 1), (2000, 0)])
def test_peak_is_unknown_if_the_writes_were_faster_during_a_gap(gap_mib, peak):
    assert peak_mib([*every_10_s(0, 10), sample(1010, 10 + gap_mib)]) == peak


@pytest.mark.parametrize(("in_use_mib", "peak"), [(130, 3), (5, 1)])
def test_peak_covers_unused_page_space_and_ignores_compaction(in_use_mib, peak):
    old, new = {IN_USE: 100 * MIB}, {IN_USE: in_use_mib * MIB}
    assert peak_mib([sample(0, 0, **old), sample(10, 10, **new)]) == peak
