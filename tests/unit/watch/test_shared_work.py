"""Watchers share batches, encodings and reads; stalled streams cause no work."""

from miniet.common.steps import Work
from tests.support.small_steps import small_steps
from tests.support.watch_rig import Rig


def client_of(rig, key=b"a", range_end=b"", **options):
    client = rig.client()
    client.create(key, range_end, **options)
    client.read()
    return client


def sizes(client):
    return [len(response.events) for response in client.read()]


def test_watchers_of_a_single_change_share_its_batch():
    rig = Rig()
    clients = [client_of(rig), client_of(rig, b"a", b"z")]
    rig.put(b"a")
    [first], [second] = (list(each.stream.queued()) for each in clients)
    assert first[2] is second[2]


def test_shared_batch_respects_filters_and_start_revisions():
    rig = Rig()
    options = [{}, {"no_put": True}, {"no_delete": True}, {"start_revision": 4}]
    clients = [client_of(rig, **each) for each in options]
    for value in (b"1", None, b"2", b"3"):
        rig.write({b"a": value})
    assert [len(each.read()) for each in clients] == [4, 1, 3, 2]
    for client in clients:
        client.check_complete()


def test_each_revision_gets_its_own_response():
    rig = Rig()
    client = client_of(rig, b"a", b"z")
    one, two = {b"a": b"1"}, {b"a": b"2", b"b": b"2"}
    for changes in (one, one, two, one):
        rig.write(changes)
    assert sizes(client) == [1, 1, 2, 1]
    client.check_complete()


def test_each_write_uses_up_the_time_slice_while_a_stream_buffer_is_filling_up():
    rig = Rig(buffer_responses_max=6)
    client_of(rig)
    costs = []
    with small_steps(7):
        for _ in range(10):
            rig.put(b"a")
            costs.append(rig.watch.take_cost())
    assert costs == [0, 0, 7, 7, 7, 7, 7, 0, 0, 0]


def test_shared_batch_does_not_grow_after_a_watcher_has_taken_it():
    rig = Rig()
    rig.put(b"a")
    clients = [client_of(rig, start_revision=2) for _ in range(6)]
    with small_steps(2):
        work = Work(rig.watch.unsynced_steps())
        while not work.step():
            if rig.watch.statistics().synced_count:
                rig.put(b"a")
    assert not rig.watch.has_unsynced
    for client in clients:
        client.read()
        client.check_complete()


def test_nearly_synced_watcher_does_not_wait_for_a_far_behind_watcher():
    rig = Rig(pass_events_max=5)
    last = rig.put_many(b"a", 200)
    long, short = (client_of(rig, start_revision=start) for start in (2, last))
    for _ in range(2):
        rig.watch.step_unsynced()
    assert sizes(short) == [1]
    assert 0 < sum(sizes(long)) < 200


def test_oldest_watcher_catches_up_while_new_watchers_keep_arriving():
    rig = Rig(pass_events_max=5)
    rig.put_many(b"a", 100)
    first = client_of(rig, start_revision=10)
    for number in range(30):
        client_of(rig, start_revision=(2, 50)[number % 2])
        rig.watch.step_unsynced()
    assert sum(sizes(first)) == 92


def test_one_sync_pass_catches_up_many_watchers_of_a_long_history():
    rig = Rig(pass_events_max=10)
    keys = [b"k%d" % number for number in range(20)]
    for key in keys * 3:
        rig.put(key)
    clients = [client_of(rig, key, start_revision=2) for key in keys]
    assert rig.watch.step_unsynced() is False
    assert [sizes(each) for each in clients] == [[3]] * 20


def test_watchers_served_later_still_get_all_events_of_a_very_large_batch():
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
