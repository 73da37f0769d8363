from miniet.engine.request_ids import RequestIds

NO_LEASES: dict[int, object] = {}
MEMBER_ID = 0xDE347C11059B7BA4


def test_id_consists_of_member_prefix_timestamp_and_counter() -> None:
    unix_s = 1_600_000_000.0
    ids = RequestIds(MEMBER_ID, unix_s)
    milliseconds = 1_600_000_000_000 & (1 << 40) - 1
    assert ids.next() == 0x7BA4 << 48 | milliseconds << 8 | 1
    assert ids.next() == 0x7BA4 << 48 | milliseconds << 8 | 2


def test_lease_id_matches_an_id_generated_by_etcd() -> None:
    # 7ba4a2041717b8xx: the middle is milliseconds modulo 2**40.
    ids = RequestIds(MEMBER_ID, ((1 << 40) + 0xA2041717B8) / 1000)
    assert ids.next_lease_id(NO_LEASES.get) == 0x7BA4A2041717B801


def test_counter_overflow_carries_into_the_timestamp() -> None:
    ids = RequestIds(1, 1.0)
    for _ in range(256):
        last = ids.next()
    assert last == 1 << 48 | 1001 << 8


def test_wraparound_leaves_the_member_prefix_unchanged() -> None:
    ids = RequestIds(1, ((1 << 40) - 1) / 1000)
    for _ in range(255):
        assert ids.next() >> 48 == 1
    assert ids.next() == 1 << 48
    assert ids.next() == 1 << 48 | 1


def test_a_lease_id_is_a_positive_int64() -> None:
    ids = RequestIds(0xFFFF, 1_600_000_000.0)
    lease_ids = [ids.next_lease_id(NO_LEASES.get) for _ in range(1000)]
    assert all(0 < lease_id < 1 << 63 for lease_id in lease_ids)
    assert len(set(lease_ids)) == 1000


def test_a_lease_id_is_never_zero() -> None:
    ids = RequestIds(0x8000, ((1 << 40) - 1) / 1000)
    for _ in range(255):
        ids.next()
    assert ids.next_lease_id(NO_LEASES.get) == 1


def test_new_lease_id_skips_existing_leases_after_a_clock_rollback() -> None:
    before = RequestIds(MEMBER_ID, 1_600_000_000.0)
    leases = {before.next_lease_id(NO_LEASES.get): "lease" for _ in range(3)}
    after = RequestIds(MEMBER_ID, 1_600_000_000.0)
    assert after.next_lease_id(leases.get) == max(leases) + 1


def test_ids_do_not_repeat_after_a_restart_one_millisecond_later() -> None:
    before = RequestIds(1, 1_600_000_000.000)
    used = {before.next() for _ in range(256)}
    assert RequestIds(1, 1_600_000_000.001).next() not in used
