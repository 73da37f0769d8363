"""Watchers share batches, encodings and reads; stalled streams cause no work."""

from miniet.steps import Work
from tests.support.small_steps import small_steps
from tests.support.watch_rig import Rig


def client_of(rig, key=b"a", range_end=b"", **options):
    client = rig.client()
    client.create(key, range_end, **options)
    client.read()
    return client


def write_in_one_step(rig, *changes):
    rig.watch.collect()
    for each in changes:
        rig.write(each)
    rig.watch.flush()


def sizes(client):
    return [len(response.events) for response in client.read()]


def test_revisions_of_one_step_share_a_response_and_a_batch():
    rig = Rig()
    clients = [client_of(rig), client_of(rig)]
    write_in_one_step(rig, {b"a": b"1"}, {b"a": b"2"}, {b"a": None}, {b"b": b"1"})
    [first], [second] = (list(each.stream.queued()) for each in clients)
    assert first.batch is second.batch
    for client in clients:
        [response] = client.read()
        assert (response.revision, len(response.events)) == (4, 3)
        client.check_complete()


def test_merged_responses_respect_filters_and_start_revisions():
    rig = Rig()
    options = [{}, {"no_put": True}, {"no_delete": True}, {"start_revision": 4}]
    clients = [client_of(rig, **each) for each in options]
    write_in_one_step(rig, {b"a": b"1"}, {b"a": None}, {b"a": b"2"}, {b"a": b"3"})
    assert [sizes(each) for each in clients] == [[4], [1], [3], [2]]
    for client in clients:
        client.check_complete()


def test_txn_with_several_changes_keeps_its_place():
    rig = Rig()
    client = client_of(rig, b"a", b"z")
    one, two = {b"a": b"1"}, {b"a": b"2", b"b": b"2"}
    write_in_one_step(rig, one, one, one, two, one)
    assert sizes(client) == [3, 2, 1]
    client.check_complete()


def test_stream_that_lags_gets_a_response_per_revision_until_it_is_full():
    rig = Rig(buffer_responses_max=4)
    slow, fast = client_of(rig), client_of(rig)
    for _ in range(2):
        write_in_one_step(rig, *[{b"a": b"1"}] * 10)
        assert sizes(fast) == [10]
    assert rig.watch.statistics().victim_event_count == 1
    assert sizes(slow) == [10, 1, 1, 1]
    slow.drain()
    slow.check_complete()


def test_large_values_end_the_step_and_are_not_merged():
    rig = Rig()
    client = client_of(rig)
    rig.watch.collect()
    rig.put(b"a", bytes(70_000))
    with small_steps(7):
        assert rig.watch.take_cost() == 7
    rig.put(b"a", bytes(70_000))
    rig.watch.flush()
    assert sizes(client) == [1, 1]


def test_streams_share_the_previous_values_that_one_has_read():
    rig = Rig()
    rig.put(b"a")
    streams = [client_of(rig, prev_kv=wants).stream for wants in (True, False, True)]
    rig.put(b"a")
    shared, reads = {}, rig.store.range_total
    [first], [plain], [last] = (each.take(1, shared=shared) for each in streams)
    assert rig.store.range_total == reads + 1
    assert first.events is last.events
    assert len(plain.events[0]) < len(first.events[0])


def test_one_pass_serves_many_watchers_of_a_long_history():
    rig = Rig(pass_events_max=10)
    keys = [b"k%d" % number for number in range(20)]
    for key in keys * 3:
        rig.put(key)
    clients = [client_of(rig, key, start_revision=2) for key in keys]
    assert rig.watch.step_unsynced() is False
    assert [sizes(each) for each in clients] == [[3]] * 20


def test_very_large_batch_stays_whole_for_watchers_that_are_served_later():
    rig = Rig()
    rig.write({b"k%02d" % number: b"v" for number in range(40)})
    clients = [client_of(rig, b"k", b"l", start_revision=2) for _ in range(3)]
    with small_steps(1):
        work = Work(rig.watch.unsynced_steps())
        while not work.step():
            for client in clients:
                client.read()  # its check also frees the batch
    for client in clients:
        client.read()
        client.check_complete()


def test_victims_are_retried_only_after_their_stream_was_read():
    rig = Rig(buffer_responses_max=1)
    stalled, slow = client_of(rig), client_of(rig)
    rig.put_many(b"a", 2)
    assert rig.watch.has_victims
    assert not rig.watch.can_resume_victims
    slow.read()
    assert list(rig.watch.places.resumable) == [slow.stream.outbox]
    rig.watch.step_victims()
    assert not rig.watch.can_resume_victims
    stalled.drain()
    stalled.check_complete()
