from miniet.server.member.memory import flags_in_force
from miniet.server.settings.command_line import read_config
from miniet.server.settings.config import Config


def test_reported_flags_round_trip_through_read_config() -> None:
    config = Config(
        emulate="3.6",
        quota_backend_bytes=-1,
        backend_batch_interval_s=0.25,
        auto_compaction_retention="1h",
        memory_only=True,
    )
    told = flags_in_force(config, is_durable=False)
    again, warnings = read_config([("emulate", "3.6"), *told.items()], {})
    assert flags_in_force(again, is_durable=False) == told
    assert warnings == []


def test_reported_flags_use_effective_values_and_the_newest_names() -> None:
    told = flags_in_force(Config(emulate="3.6"), is_durable=False)
    assert told["snapshot-count"] == "10000"
    assert told["snapshot-catchup-entries"] == "5000"
    assert told["backend-batch-interval"] == "0.1s"
    assert told["memory-only"] == "true"  # asked for or not
    assert "data-dir" not in told
