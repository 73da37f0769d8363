"""A member whose snapshot installation fails must not serve what it has loaded."""

import pytest

from miniet.common.schema import KEY_BUCKET
from miniet.engine.requests import RequestKind
from miniet.mvcc.errors import StoreDamagedError, StorePoisonedError
from miniet.mvcc.revision import revision_key
from miniet.pb import rpc_pb2
from miniet.raft import Snapshot
from tests.support.engine_rig import EngineRig
from tests.support.small_steps import small_steps


@pytest.mark.parametrize("is_aborted", [False, True])
def test_reads_fail_after_a_failed_snapshot_install(is_aborted):
    rig = EngineRig().started()
    for number in range(10):
        rig.ask(RequestKind.PUT, rpc_pb2.PutRequest(key=b"%d" % number))
    rig.run()
    rig.backend.batch_tx.put(KEY_BUCKET, revision_key(99, 0), b"\xff")
    with small_steps(2):
        rig.engine.begin_install(Snapshot(index=100, term=rig.engine.term))
        if is_aborted:
            rig.engine.abort_apply()
        else:
            with pytest.raises(StoreDamagedError):
                rig.engine.finish_apply()
    with pytest.raises(StorePoisonedError):
        rig.engine.store.pin()
