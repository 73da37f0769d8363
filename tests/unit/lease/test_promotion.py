import pytest

from miniet.lease.lease import Lease
from miniet.lease.promotion import REVOKE_RATE, first_expiries


def leases_of(count, ttl_s=10):
    return [Lease(number, ttl_s) for number in range(1, count + 1)]


def expiries_after(leases):
    """Return by how much each expiry is later than the first."""
    expiries = list(first_expiries(leases, 51.0))
    return [expiry_s - expiries[0] for expiry_s in expiries]


def test_expiries_are_not_delayed_for_fewer_leases_than_the_revoke_rate() -> None:
    assert set(expiries_after(leases_of(REVOKE_RATE - 1))) == {0.0}


def test_only_the_first_750_leases_that_expire_together_are_not_delayed() -> None:
    later_s = expiries_after(leases_of(REVOKE_RATE))
    assert set(later_s[:750]) == {0.0}
    assert later_s[750] == pytest.approx(751 / 750)
    assert later_s[999] == pytest.approx(1000 / 750)


def test_expiries_per_second_never_exceed_the_revoke_rate() -> None:
    later_s = sorted(expiries_after(leases_of(10_000)))
    for position in range(len(later_s) - REVOKE_RATE):
        assert later_s[position + REVOKE_RATE] - later_s[position] > 1.0
    assert later_s[-1] == pytest.approx(10_000 / 750)


def test_expiry_is_delayed_relative_to_the_start_of_the_rate_limit_window() -> None:
    # 800 at 10 s, 200 at 11 s: still the first window, which ends a second after
    # its beginning, so the later ones need a second less of delay.
    later_s = expiries_after(leases_of(800) + leases_of(200, ttl_s=11))
    assert later_s[799] == pytest.approx(800 / 750)
    assert later_s[800] == pytest.approx(801 / 750)


def test_leases_that_expire_in_separate_rate_limit_windows_are_not_delayed() -> None:
    later_s = expiries_after(leases_of(700) + leases_of(700, ttl_s=12))
    assert later_s == [0.0] * 700 + [2.0] * 700


def test_lease_that_starts_a_rate_limit_window_counts_towards_its_limit() -> None:
    later_s = expiries_after(leases_of(700) + leases_of(751, ttl_s=12))
    assert later_s[700:1450] == [2.0] * 750
    assert later_s[1450] == pytest.approx(2 + 751 / 750)


def test_backlog_of_delayed_expiries_also_delays_a_later_lease() -> None:
    # The last one ends 2 s after the window's beginning; the 2000 before it have moved
    # the window's end beyond that.
    leases = leases_of(2000) + leases_of(1, ttl_s=12)
    assert expiries_after(leases)[-1] == pytest.approx(2001 / 750)
