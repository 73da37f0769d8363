"""Each kind of advice is followed on each kind of server, and helps."""

from collections.abc import Iterator, Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import pytest

from miniet.client import ClientError
from tests.integration.advice.patient import MINIET, Patient
from tests.integration.advice.situations import SITUATIONS, Situation
from tests.support.binaries import find_binary
from tests.support.served import wait_until

CHANGED = (b"afterwards", b"large0")
"""Keys that clients write again while life goes on."""
_LONG_SETUP = ("member-behind", "deleted-keys")


def _cases() -> Iterator[Any]:
    for situation in SITUATIONS:
        for kind in situation.servers:
            # The default run has each quick situation once; `make advice` has all.
            is_slow = situation.is_slow or situation.kind in _LONG_SETUP
            is_slow |= kind != situation.servers[0]
            marks = [pytest.mark.slow, pytest.mark.timeout(300)] if is_slow else []
            if kind != MINIET:
                is_there = find_binary("etcd", kind) and find_binary("etcdctl", "3.4")
                reason = f"no etcd {kind} with an etcdctl 3.4"
                marks += [
                    pytest.mark.etcd,
                    pytest.mark.skipif(not is_there, reason=reason),
                ]
            yield pytest.param(situation, kind, marks=marks, id=f"{situation}-{kind}")


@pytest.mark.parametrize(("situation", "kind"), list(_cases()))
def test_following_the_advice_resolves_the_finding(
    situation: Situation, kind: str, tmp_path: Path
) -> None:
    with situation.patient(kind, tmp_path, *situation.flags) as patient:
        with patient.client() as client:
            situation.load(client)
        kept = patient.contents()
        with ExitStack() as fall:
            fall.enter_context(situation.fall(patient))
            finding = _found(situation, patient)
            before = situation.measure and situation.measure(patient.capture())
            for step in finding["steps"]:
                patient.follow(step)
            patient.revive()
            patient.wait_writable()
            if situation.is_clients_fault:
                fall.close()
            with patient.client() as client:
                situation.afterwards(client)
            _wait_gone(situation, patient)
            now = patient.contents()
            for key in kept.keys() - CHANGED:
                assert now.get(key) == kept[key], key
            if before is not None:
                wanted = situation.freed_share * (finding["at_stake_bytes"] or 1)
                _wait_smaller(situation, patient, before - wanted)


def _found(situation: Situation, patient: Patient) -> Mapping[str, Any]:
    """Wait until the server has noticed its situation, and return the finding."""
    found: dict[str, Any] = {}

    def is_found() -> bool:
        with suppress(ClientError):  # some refuse it: that is their situation
            patient.write()
        _refresh_profile(situation, patient)
        found.update(patient.diagnose())
        return situation.kind in found

    wait_until(is_found, f"{situation.kind} is found", 20.0)
    finding: Mapping[str, Any] = found[situation.kind]
    return finding


def _wait_gone(situation: Situation, patient: Patient) -> None:
    def is_gone() -> bool:
        try:
            patient.write()
        except ClientError:  # members may elect a leader
            return False
        _refresh_profile(situation, patient)
        return situation.kind not in patient.diagnose()

    wait_until(is_gone, f"{situation.kind} is gone", 20.0)


def _wait_smaller(situation: Situation, patient: Patient, most: float) -> None:
    """Wait until what was freed is gone: answers and commits hold some for a moment."""
    measure = situation.measure
    assert measure is not None
    wait_until(
        lambda: measure(patient.capture()) <= most, f"at most {most:.0f} bytes", 20.0
    )


def _refresh_profile(situation: Situation, patient: Patient) -> None:
    """Let Go collect its garbage: its heap profile is of the last collection.

    Only what clients hold in the heap needs it, and that takes long to build.
    """
    if situation.is_slow:
        patient.capture()
