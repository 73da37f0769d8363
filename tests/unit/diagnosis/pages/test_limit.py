"""The page on the memory limit: what it says, and that its YAML can be pasted."""

from miniet.diagnosis.pages.limit import limit_page, limit_verdict, settings
from miniet.memory.counts import Counts
from miniet.memory.predict import memory_limit, profile_of
from miniet.report import text

MIB = 2**20
LOADED = Counts(
    raft_entry_count=5_000,
    raft_payload_bytes=500 * MIB,
    raft_first_index=200_001,
    raft_last_index=205_000,
    key_count=100_000,
    index_key_count=100_000,
    index_key_bytes=1_600_000,
    index_generation_count=100_000,
    index_revision_count=100_000,
    backend_size_bytes=300 * MIB,
    backend_in_use_bytes=200 * MIB,
)


def words(release: str, *, counts: Counts = LOADED, listing_clients: int = 1) -> str:
    limit = memory_limit(counts, profile_of(release), listing_clients=listing_clients)
    page = text.write(limit_page("Limit", limit, listing_clients=listing_clients))
    assert max(map(len, page.splitlines())) <= 80
    return " ".join(page.split())


def test_summary_states_the_memory_limit_and_the_cause_of_peak_usage() -> None:
    limit = memory_limit(LOADED, profile_of("3.6"), listing_clients=4)
    said = limit_verdict(limit, listing_clients=4)
    assert f"limit of {limit.limit_bytes // MIB} MiB, with GOMEMLIMIT=" in said
    assert said.endswith("Usage peaks when 4 clients list all keys.")


def test_settings_snippet_is_a_kubernetes_container_spec() -> None:
    limit = memory_limit(LOADED, profile_of("3.6"))
    memory = f"{limit.limit_bytes // MIB}Mi"
    assert settings(limit).splitlines()[:3] == [
        "resources:",
        f"  requests: {{memory: {memory}}}",
        f"  limits: {{memory: {memory}}}",
    ]
    assert "- {name: GOMEMLIMIT, value: " in settings(limit)
    assert "GOMEMLIMIT" not in settings(memory_limit(LOADED, profile_of("3.4.9")))


def test_advised_flags_use_the_names_that_the_etcd_version_accepts() -> None:
    count, catch_up = "--snapshot-count=300", "snapshot-catchup-entries"
    assert f"With {count} --{catch_up}=200, once" in words("3.7")
    assert f"--experimental-{catch_up}=100, once" in words("3.5.14")
    assert "With --snapshot-count=1000, once" in words("3.5.13")


def test_pagination_is_advised_when_list_requests_determine_the_memory_limit() -> None:
    assert "per page) or use RangeStream." in words("3.7", listing_clients=9)
    assert "per page)." in words("3.6", listing_clients=9)
    assert "keys per page" not in words("3.6", listing_clients=0)


def test_still_growing_raft_log_is_reported() -> None:
    young = Counts(
        raft_entry_count=1_000, raft_payload_bytes=1_000 * MIB, raft_last_index=1_000
    )
    assert "The raft log is still growing" in words("3.6", counts=young)
    assert "still growing" not in words("3.6")


def test_page_states_the_exact_memory_limit_needed_with_a_shorter_raft_log() -> None:
    """A rounded saving, subtracted from a large limit, leaves too little."""
    flags = {"snapshot-count": "1000"}
    profile = profile_of("3.5.13")
    shorter = memory_limit(LOADED, profile, flags=flags)
    assert (
        f"truncated the raft log, the limit can be {shorter.limit_bytes // MIB} MiB, "
        f"with GOMEMLIMIT={shorter.go_limit_bytes // MIB}MiB."
    ) in words("3.5.13")


def test_pagination_advice_does_not_promise_a_specific_lower_memory_limit() -> None:
    text = words("3.6", listing_clients=9)
    assert "needs less if clients paginate" in text
    assert "The limit can be" not in text
