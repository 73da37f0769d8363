"""Which tests are too slow for `make test`, besides those that are marked in place.

Each entry is the beginning of a pytest node ID.
"""

QUICK = "not (slow or extended or etcd)"
"""The marker expression of `make test`."""

LAST_RELEASE = "38705b12"
"""Its directory in `compatibility/releases`."""
LAWS = "tests/property/compaction/test_memory_laws.py"
"""Its markers are set here, so that a copy of the file runs in any project."""
BOUNDARIES = (
    "tests/integration/memory/test_boundaries.py"
    "::test_growth_is_attributed_to_the_owning_component"
)
EXTENDED_SUITES = (
    LAWS,
    "tests/integration/advice/",
    "tests/integration/browser/",
    "tests/repository/compatibility/test_data.py::test_data_directory_opens_",
    "tests/conformance/client/test_collector.py",
    "tests/conformance/cluster/",
    "tests/conformance/commands/test_check.py",
    "tests/conformance/commands/test_keys.py",
    "tests/conformance/crash/",
    "tests/conformance/etcd/",
    "tests/conformance/hostile/",
    "tests/integration/embedded/test_cluster.py",
    "tests/integration/embedded/test_fork.py",
    "tests/integration/embedded/test_lab.py::TestRunningServer",
    "tests/integration/embedded/test_lab_",
    "tests/integration/embedded/test_selected_calls.py",
    "tests/integration/embedded/test_status_pages.py",
    "tests/integration/monitoring/",
    "tests/repository/mutations/test_mutations.py::test_generated_",
    "tests/property/compaction/test_abandoned.py",
    "tests/property/compaction/test_histories.py",
    "tests/property/compaction/test_node.py::test_key_index_and_backend_",
    "tests/property/test_member_power.py",
    "tests/property/test_requests.py",
    "tests/property/test_wal_power.py",
    "tests/simulation/cluster/",
    "tests/simulation/liveness/",
    "tests/simulation/test_names.py",
    "tests/simulation/test_simulation.py",
    "tests/integration/soak/",
    "tests/unit/backend/test_model.py",
    "tests/unit/diagnosis/doctor/test_batches.py",
    "tests/unit/tools/explore/test_projection.py",
    "tests/unit/memory/test_prefixes.py::test_too_many_top_level_",
    "tests/unit/memory/predict/test_workload_limit.py::test_adding_operations_",
    "tests/unit/tools/lab/output/test_plots.py",
    "tests/unit/testing/test_check_cache.py",
    "tests/unit/testing/test_other_watchers.py",
    "tests/unit/testing/test_sharded_caches.py",
    "tests/unit/trace/keys/test_key_shapes.py::test_sparkline_points_match_the_true_counts_of_new_keys",
    "tests/unit/trace/data/test_key_table.py::test_key_table_values_match_the_true_values_for_random_workloads",
    "tests/unit/trace/data/test_key_table.py::test_key_that_becomes_hot_late_",
    "tests/unit/diagnosis/view/test_membership.py",
    f"{BOUNDARIES}[leases]",
    f"{BOUNDARIES}[new_keys]",
    "tests/conformance/client/test_evidence.py",
    "tests/integration/embedded/test_closing.py",
    "tests/integration/memory/test_outputs.py",
    "tests/unit/server/gateway/test_json.py::test_conversion_in_steps_gives_",
    "tests/unit/trace/keys/test_key_shapes.py::test_key_count_tracking_uses_bounded_memory",
)
"""Their tests have the marker `extended`."""
QUICK_TESTS = (
    f"{LAWS}::test_compaction_",
    f"{LAWS}::test_raft_log_stays_within_its_settings",
    "tests/repository/compatibility/test_data.py"
    f"::test_data_directory_opens_and_accepts_changes[{LAST_RELEASE}-",
    "tests/property/compaction/test_histories.py::test_engine_satisfies_all_compaction_properties",
    "tests/integration/memory/test_outputs.py::test_trace_output_matches_the_golden_file[article]",
    "tests/unit/testing/test_check_cache.py::test_empty_history_",
)
"""The exceptions to that list."""


def markers_of(node_id):
    markers = ["traced"] if node_id.startswith(LAWS) else []
    if node_id.startswith(QUICK_TESTS):
        return markers
    return [*markers, "extended"] if node_id.startswith(EXTENDED_SUITES) else markers


def has_only_extended_tests(path):
    """Take a file's path from the root of the repository."""
    has_exception = any(test.startswith(path) for test in QUICK_TESTS)
    return path.startswith(EXTENDED_SUITES) and not has_exception
