# The longer checks. The Makefile includes this file, so run them from the repository's root.
# Pass options as in `make oracle ARGS="--seconds 60"`; try ARGS=--help.
#
#   make oracle    miniet and etcd 3.4 to 3.7 agree on the API tests, extreme flag values,
#                  etcdctl, data files, peer certificates, shutdown and 10 minutes of random
#                  commands; the properties of compaction and long requests hold on more examples
#   make simulate  histories stay linearizable under seeded disk, clock and network faults;
#                  --cluster adds members, --liveness checks that pending work finishes
#   make crash     200 kills lose no acknowledged write; bit flips in the file headers
#   make cluster   mixed clusters of miniet and etcd lose nothing under faults
#   make large     500,000 keys cause no election; the raft log's memory stays bounded
#   make soak      no leak and no lost event in 20 minutes of mixed load
#   make watches   watchers keep up as on etcd 3.6, and stop no other client
#   make hostile   malformed input, floods and slow clients use bounded memory
#   make mutants   a test fails for each bug planted in the core
#   make compaction-mutants   the compaction properties alone catch planted bugs
#   make lessons   the explorer's lessons, sliders and random histories hold on etcd; 1 h
#   make article   the lab's scenarios and its commands in the manual show the article's claims
#   make notes     each statement in compare_memory's notes holds on etcd 3.4 to 3.7; 20 min
#   make embedded  the fixtures work in both modes and on real etcds, and leak nothing;
#                  traces and memory estimates are accurate; check_cache fails faulty caches
#   make installs  miniet installs beside each Python client, and at its lowest versions
#   make clients   third-party test suites pass as they do on etcd
#   make advice    the doctor's remedies work, and diagnosis changes nothing and costs etcd little
#   make incidents the doctor finds planted causes on real etcds (root)
#   make incidents-over-time   it finds OOM kills from Prometheus and recordings (root)
#   make failures  what doctor and view report when a member stops, hangs or is replaced

LAB_TESTS := $(wildcard tests/integration/embedded/test_lab*.py)

# Precedes the other steps of a target, so that ARGS=--help only prints the options.
UNLESS_HELP := $(if $(filter -h --help,$(ARGS)),:)

.PHONY: oracle simulate crash cluster large soak watches hostile mutants compaction-mutants
.PHONY: lessons article notes embedded installs clients advice
.PHONY: incidents incidents-over-time failures

oracle: $(INSTALLED)
	@$(UNLESS_HELP) tests/conformance/api/install_etcd
	@$(UNLESS_HELP) $(BIN)/$(PYTEST) -m slow tests/conformance/api tests/conformance/commands/test_check.py \
		tests/conformance/test_extreme_settings.py tests/conformance/etcdctl tests/conformance/etcd \
		tests/conformance/gateway tests/conformance/cluster/test_allowed_cn.py \
		tests/conformance/cluster/test_admission.py tests/property/test_steps.py \
		tests/conformance/test_edge_histories.py tests/conformance/cluster/test_alarm_rules.py \
		tests/conformance/test_disturbed_histories.py
	@$(UNLESS_HELP) $(BIN)/$(PYTEST) --hypothesis-profile=thorough --timeout 2400 tests/property/compaction
	@$(BIN)/python -m tests.conformance.api.lockstep --seconds 600 $(ARGS)

simulate: $(INSTALLED)
	@$(BIN)/python -m tests.simulation --seconds 600 $(ARGS)

crash: $(INSTALLED)
	@$(BIN)/python -m pytest -m slow tests/conformance/crash $(ARGS)

cluster: $(INSTALLED)
	@$(UNLESS_HELP) tests/conformance/api/install_etcd
	@$(BIN)/python -m tests.conformance.cluster $(ARGS)

large: $(INSTALLED)
	@$(BIN)/python -m pytest -m slow tests/conformance/cluster/test_large_store.py \
		tests/integration/memory/test_log_limit.py tests/integration/memory/test_log_memory.py $(ARGS)

soak: $(INSTALLED)
	@$(BIN)/python -m tests.integration.soak --out soak $(ARGS)

watches: $(INSTALLED)
	@$(UNLESS_HELP) tests/conformance/api/install_etcd 3.6.14
	@$(BIN)/python -m tests.conformance.watch_load $(ARGS)

hostile: $(INSTALLED)
	@$(BIN)/python -m tests.conformance.hostile $(ARGS)
	@$(UNLESS_HELP) $(BIN)/python -m pytest -m slow tests/conformance/hostile

mutants: $(INSTALLED)
	@$(BIN)/python -m tests.repository.mutations $(ARGS)

compaction-mutants: $(INSTALLED)
	@$(BIN)/python -m tests.repository.mutations --compaction $(ARGS)

lessons: $(INSTALLED)
	@$(BIN)/python -m pytest -s -m 'slow or extended' tests/conformance/lessons $(ARGS)

article: $(INSTALLED)
	@$(BIN)/python -m pytest -m slow tests/repository/docs/test_tables.py $(LAB_TESTS) \
		tests/conformance/commands/test_lab.py tests/integration/node/test_toy_experiments.py $(ARGS)

notes: $(INSTALLED)
	@$(UNLESS_HELP) tests/conformance/api/install_etcd
	@$(BIN)/$(PYTEST) -m slow tests/integration/node/test_row_notes.py $(ARGS)

embedded: $(INSTALLED)
	@$(BIN)/python -m pytest -m 'slow or not slow' \
		$(filter-out $(LAB_TESTS),$(wildcard tests/integration/embedded/test_*.py)) \
		$(addprefix tests/integration/memory/,test_estimates.py test_figures.py test_trace_accuracy.py) \
		$(addprefix tests/conformance/,client/test_unlike_miniet.py commands/test_trace_data.py) \
		$(addprefix tests/unit/testing/,test_check_cache.py test_other_watchers.py test_sharded_caches.py) \
		tests/repository/docs/test_testing.py tests/repository/docs/test_compaction.py $(ARGS)
	@$(UNLESS_HELP) $(BIN)/python -m pytest -o etcd_process=true tests/integration/embedded $(ARGS)

installs: $(INSTALLED)
	@$(BIN)/python -m tests.integration.clients.install $(ARGS)

clients: $(INSTALLED)
	@$(UNLESS_HELP) $(BIN)/python -m tests.integration.clients.install
	@$(UNLESS_HELP) tests/conformance/api/install_etcd
	@$(BIN)/python -m tests.integration.clients $(ARGS)

advice: $(INSTALLED)
	@$(UNLESS_HELP) tests/conformance/api/install_etcd
	@$(BIN)/python -m pytest -m 'slow or not slow' tests/integration/advice \
		tests/conformance/commands/test_no_harm.py tests/conformance/client/test_reading_cost.py \
		tests/conformance/commands/test_keys_download.py tests/integration/embedded/test_lab_command.py $(ARGS)

incidents: $(INSTALLED)
	@$(UNLESS_HELP) tests/conformance/api/install_etcd
	@$(BIN)/python -m benchmarks.incidents $(ARGS)

incidents-over-time: $(INSTALLED)
	@$(UNLESS_HELP) tests/conformance/api/install_etcd
	@$(UNLESS_HELP) tests/support/install_tools
	@$(BIN)/python -m benchmarks.incidents.over_time $(ARGS)

failures: $(INSTALLED)
	@$(UNLESS_HELP) tests/conformance/api/install_etcd
	@$(UNLESS_HELP) tests/support/install_tools
	@$(BIN)/python -m pytest -m slow tests/integration/monitoring/test_failing_member.py \
		tests/conformance/commands/test_view_failures.py $(ARGS)
