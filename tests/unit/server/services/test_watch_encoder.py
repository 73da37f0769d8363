"""The encoder's shared path gives the same bytes as encoding each response alone."""

import asyncio

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from miniet.server.services import convert
from miniet.server.services.watch_encoder import WatchEncoder
from miniet.watch import WatchCreate
from tests.support.engine_rig import EngineRig
from tests.support.watch_rig import Rig

HEADERS = convert.Headers(7, 8)
ENGINE = EngineRig().started().engine
"""Supplies only the term; the streams have their own store."""

options = st.fixed_dictionaries(
    {name: st.booleans() for name in ("prev_kv", "fragment", "no_delete")}
    | {"start_revision": st.sampled_from((0, 2, -1))}
)
values = st.none() | st.sampled_from((b"", bytes(700), bytes(9000)))
writes = st.dictionaries(st.sampled_from((b"a", b"b", b"c")), values, min_size=1)


def filled(watchers, history):
    """Return a rig, and a stream for each list of options, with their responses."""
    rig = Rig(fragment_bytes=1000)
    rig.put(b"a")
    streams = [rig.watch.new_stream(lambda: None) for _ in watchers]
    for stream, own in zip(streams, watchers, strict=True):
        for each in own:
            stream.create(WatchCreate(b"a", b"z", **each))
    for changes in history:
        rig.write(changes)
    rig.watch.step_unsynced()
    return rig, streams


def takes(streams):
    """Return the messages of each take of each stream, all in one loop iteration."""

    async def main():
        encoder = WatchEncoder(ENGINE, HEADERS)
        return [[*iter(lambda s=s: encoder.take(s)[0], [])] for s in streams]

    return asyncio.run(main())


@pytest.mark.extended
@settings(max_examples=60)
@given(
    st.lists(st.lists(options, min_size=1, max_size=3), min_size=2, max_size=3),
    st.lists(writes, min_size=1, max_size=4),
)
def test_shared_encoding_matches_per_response_encoding(watchers, history):
    rig, streams = filled(watchers, history)
    found = [[each for take in own for each in take] for own in takes(streams)]
    rig.check()
    assert found == [
        [
            convert.watch_response(
                HEADERS.encode(response.revision, ENGINE.term), response
            )
            for response in stream.take(1000)
        ]
        for stream in filled(watchers, history)[1]
    ]


def test_prev_kv_is_read_once_for_all_streams():
    rig, streams = filled([[{"prev_kv": True}] * 2] * 3, [{b"a": b"2"}])
    reads = rig.store.range_total
    takes(streams)
    assert rig.store.range_total == reads + 1


def test_large_responses_are_taken_from_the_outbox_in_small_batches():
    _, streams = filled([[{}]], [{b"a": bytes(9000)}] * 5)
    assert [len(take) for take in takes(streams)[0]] == [3, 2, 1]
