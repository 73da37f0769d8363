"""Ids, slices, sizes and message classes agree with etcd's, row by row."""

from miniet.raft import Entry
from miniet.raft.log_slice import EntryId, LogSlice
from miniet.raft.messages import LOCAL_MESSAGE_TYPES, RESPONSE_MESSAGE_TYPES
from miniet.raft.sizes import limit_size, payload_bytes
from tests.conformance.raft.loading import (
    Case,
    CaseFile,
    entries_of,
    entry_id,
    limit,
    message_type,
)
from tests.conformance.raft.wording import entry_text, quote

FILE = CaseFile("types_util.json")


@FILE.rows("TestEntryID")
def test_entry_id_matches_etcd(case: Case) -> None:
    [entry] = entries_of([case["entry"]])
    assert EntryId.of(entry) == EntryId(**case["want"])


@FILE.rows("TestLogSlice")
def test_log_slice_validation_matches_etcd(case: Case) -> None:
    run = LogSlice(
        case["leader_term"], entry_id(case["prev"]), entries_of(case["entries"])
    )
    assert run.is_valid() is case["want_valid"]
    if case["want_valid"]:
        assert run.last_index == case["want_last"][0]


@FILE.rows("TestLimitSize")
def test_limit_size_matches_etcd(case: Case) -> None:
    entries = entries_of(case["setup"]["entries"])
    kept = limit_size(entries, limit(case["max_size"]))
    assert kept == entries[: case["want_count"]]


@FILE.rows("TestIsLocalMsg + TestIsResponseMsg")
def test_local_and_response_message_types_match_etcd(case: Case) -> None:
    kind = message_type(case["type"])
    assert (kind in LOCAL_MESSAGE_TYPES) is case["want_local"]
    assert (kind in RESPONSE_MESSAGE_TYPES) is case["want_response"]


@FILE.rows("TestPayloadSizeOfEmptyEntry", keep=lambda case: "entry" in case)
def test_payload_size_of_an_empty_entry_matches_etcd(case: Case) -> None:
    assert payload_bytes([Entry(**case["entry"])]) == case["want"]


@FILE.rows("TestDescribeEntry")
def test_entry_text_matches_etcd(case: Case) -> None:
    assert case["entry"]["type"] == "EntryNormal"
    data = bytes.fromhex(case["entry"]["data_hex"])
    entry = Entry(case["entry"]["term"], case["entry"]["index"], data=data)
    formatters = {
        "default": quote,
        "upper-case of the raw text": lambda data: data.decode().upper(),
    }
    assert entry_text(entry, formatters[case["formatter"]]) == case["want"]


def test_no_etcd_test_case_is_left_out() -> None:
    assert FILE.left_out() == {}
