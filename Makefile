# Everything runs in .venv, created on first use with any Python >= 3.11.
#
#   make demo     why etcd uses 2 GB for one key
#   make test     lint, type checks and the tests that need nothing but Python
#   make test-all        also the slower tests, and those with etcds and a browser
#   make lint     lint and type checks only
#   make translate       check that mypyc can translate the core to C
#   make test-compiled   the tests of the core and the README's commands, compiled to C
#   make bench    the benchmarks, compiled; ARGS="puts --rounds 1" for some of them
#   make bench-large     expensive requests on 50,000 and 500,000 keys, against etcd
#   make wheel    a compiled wheel in dist/; installing it needs no compiler
#   make docs     generate docs/cli.md and docs/supported.md
#   make protos   generate miniet/pb from protos/
#
# Longer checks. Pass options as in `make oracle ARGS="--seconds 60"`; try ARGS=--help.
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
#   make embedded  the fixtures work in both modes and on real etcds, and leak nothing;
#                  traces and memory estimates are accurate; check_cache fails faulty caches
#   make installs  miniet installs beside each Python client, and at its lowest versions
#   make clients   third-party test suites pass as they do on etcd
#   make advice    the doctor's remedies work, and diagnosis changes nothing and costs etcd little
#   make incidents the doctor finds planted causes on real etcds (root)
#   make incidents-over-time   it finds OOM kills from Prometheus and recordings (root)
#   make failures  what doctor and view report when a member stops, hangs or is replaced

PYTHON ?= $(shell for python in python3 python3.15 python3.14 python3.13 python3.12 python3.11; do \
	"$$python" -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null \
	&& echo "$$python" && break; done)

# Container images often set this. Each of the processes that tests and the demo start
# would then compile all of miniet again.
unexport PYTHONDONTWRITEBYTECODE

BIN := .venv/bin
# Python compiles a module when it first imports it, and most are never imported. Unlike
# --no-compile, the variable also applies to pip's build environment.
PIP_ENVIRONMENT := PIP_COMPILE=0 PIP_QUIET=1 PIP_DISABLE_PIP_VERSION_CHECK=1 \
	PYTHONWARNINGS='ignore:Editable installation'
PIP := $(PIP_ENVIRONMENT) $(BIN)/python -m pip install
RUNNABLE := .venv/.runnable
INSTALLED := .venv/.installed

# tests/support/workers.py counts the available CPUs and memory.
WORKERS ?= auto
PYTEST := python -m pytest -n $(WORKERS) --maxprocesses 12 --dist worksteal
QUICK := not (slow or extended or etcd)
# Runs every linter, even if one fails.
LINT := status=0; $(BIN)/ruff check . || status=1; \
	$(BIN)/ruff format --check . || status=1; $(BIN)/mypy || status=1; exit $$status

# The compiled build needs a C compiler and takes minutes. OPTIMIZE=0 builds faster and
# is enough for tests.
OPTIMIZE ?= 3
COMPILED := .venv-compiled/.installed-$(OPTIMIZE)
WHEELS := .venv-compiled/wheel-$(OPTIMIZE)
COMPILED_PIP := .venv-compiled/bin/python -m pip --quiet --disable-pip-version-check
COMPILED_TREE := .venv-compiled/tree
# Compile a copy: setuptools leaves its own files beside the sources, and .venv
# may be installed from them at the same time.
COMPILED_SOURCE := .venv-compiled/source
# Leave out the bytecode, which tests may be rewriting meanwhile.
COPY_SOURCE := tar -cf - --exclude=__pycache__ miniet setup.py pyproject.toml README.md LICENSE NOTICE \
	| tar -xf - -C
# The tests of the compiled modules, and of the API that they serve.
COMPILED_SUITES := \
	$(addprefix tests/unit/,auth backend engine lease memory/inspection mvcc peer raft \
		server wal watch wire common/test_compiled.py common/test_steps.py \
		test_containers.py test_decoders.py) \
	$(addprefix tests/conformance/,api raft commands/test_compiled.py) \
	$(addprefix tests/integration/embedded/,test_faults.py test_process.py test_restart.py \
		test_selected_calls.py test_server.py) \
	tests/repository/compatibility/test_deprecated.py::test_every_moved_module_imports_with_a_warning \
	tests/integration/node tests/property tests/simulation

LAB_TESTS := $(wildcard tests/integration/embedded/test_lab*.py)

ARGS ?=
# Precedes the other steps of a target, so that ARGS=--help only prints the options.
UNLESS_HELP := $(if $(filter -h --help,$(ARGS)),:)

# Two installations into .venv must not overlap.
.NOTPARALLEL:

.PHONY: docs demo test test-all translate test-compiled compiler lint bench bench-large wheel large protos clean oracle mutants compaction-mutants soak simulate watches hostile advice incidents incidents-over-time failures crash lessons article cluster installs embedded clients

demo: $(RUNNABLE)
	@$(BIN)/python -m miniet.cli.demo $(ARGS)

# The linters run beside pytest. If they pass, the output ends with its summary.
# They are part of a pipeline, because a background job would ignore Ctrl-C.
test: $(INSTALLED)
	@echo "running ruff and mypy beside the tests; any errors follow at the end"
	@log=$$(mktemp) || exit; trap 'rm -f "$$log"' EXIT; trap 'exit 130' INT; exec 3<&0; \
	{ ($(LINT)) >"$$log" 2>&1 && rm "$$log"; } | \
	$(BIN)/$(PYTEST) -m '$(QUICK)' $(PYTEST_ARGS) <&3; status=$$?; \
	if [ -e "$$log" ]; then cat "$$log"; status=1; fi; \
	exit $$status

test-all: test
	@$(BIN)/$(PYTEST) -m '(extended or etcd) and not slow' $(PYTEST_ARGS)

# The first step of the compiled build, on a copy. It needs no C compiler.
translate: $(INSTALLED)
	@copy=$$(mktemp -d) && trap 'rm -rf "$$copy"' EXIT && \
		$(COPY_SOURCE) "$$copy" && cd "$$copy" && \
		MINIET_COMPILE=1 "$(CURDIR)/$(BIN)/python" -c 'import runpy, setuptools; \
			setuptools.setup = lambda ext_modules: print("mypyc translated the core"); \
			runpy.run_path("setup.py")'

# Copy the tests into a tree that has the compiled package in place of the sources, so
# that their subprocesses import it too.
test-compiled: $(COMPILED)
	@rm -rf $(COMPILED_TREE)
	@mkdir $(COMPILED_TREE)
	@cp -Rp tests benchmarks docs protos \
		Makefile README.md pyproject.toml setup.py $(COMPILED_TREE)
	@cd $(COMPILED_TREE) && ln -s ../lib/python*/site-packages/miniet . && \
		../bin/$(PYTEST) --compiled -m 'not (slow or etcd or traced or patching)' \
			$(COMPILED_SUITES) $(PYTEST_ARGS)
	@cd $(COMPILED_TREE) && ../bin/python -m tests.repository.docs.readme

lint: $(INSTALLED)
	@$(LINT)

bench: $(COMPILED)
	@.venv-compiled/bin/python benchmarks/run.py $(ARGS)

bench-large: $(COMPILED)
	@.venv-compiled/bin/python benchmarks/large_store.py $(ARGS)

# The wheel fits this platform and Python version.
wheel: $(WHEELS)/built
	@mkdir -p dist
	@cp $(WHEELS)/*.whl dist
	@echo dist/$$(basename $(WHEELS)/*.whl)

large: $(INSTALLED)
	@$(BIN)/python -m pytest -m slow tests/conformance/cluster/test_large_store.py \
		tests/integration/memory/test_log_limit.py tests/integration/memory/test_log_memory.py $(ARGS)

docs: $(INSTALLED)
	$(BIN)/python -m tests.repository.docs.generate

protos: $(INSTALLED)
	$(BIN)/python protos/generate.py

oracle: $(INSTALLED)
	@$(UNLESS_HELP) tests/conformance/api/install_etcd
	@$(UNLESS_HELP) $(BIN)/$(PYTEST) -m slow tests/conformance/api tests/conformance/commands/test_check.py \
		tests/conformance/test_extreme_settings.py tests/conformance/etcdctl tests/conformance/etcd \
		tests/conformance/gateway tests/conformance/cluster/test_allowed_cn.py \
		tests/conformance/cluster/test_admission.py tests/property/test_steps.py \
		tests/conformance/test_edge_histories.py \
		tests/conformance/test_disturbed_histories.py
	@$(UNLESS_HELP) $(BIN)/$(PYTEST) --hypothesis-profile=thorough --timeout 2400 tests/property/compaction
	@$(BIN)/python -m tests.conformance.api.lockstep --seconds 600 $(ARGS)

mutants: $(INSTALLED)
	@$(BIN)/python -m tests.repository.mutations $(ARGS)

compaction-mutants: $(INSTALLED)
	@$(BIN)/python -m tests.repository.mutations --compaction $(ARGS)

soak: $(INSTALLED)
	@$(BIN)/python -m tests.integration.soak --out soak $(ARGS)

simulate: $(INSTALLED)
	@$(BIN)/python -m tests.simulation --seconds 600 $(ARGS)

watches: $(INSTALLED)
	@$(UNLESS_HELP) tests/conformance/api/install_etcd 3.6.14
	@$(BIN)/python -m tests.conformance.watch_load $(ARGS)

hostile: $(INSTALLED)
	@$(BIN)/python -m tests.conformance.hostile $(ARGS)
	@$(UNLESS_HELP) $(BIN)/python -m pytest -m slow tests/conformance/hostile

advice: $(INSTALLED)
	@$(UNLESS_HELP) tests/conformance/api/install_etcd
	@$(BIN)/python -m pytest -m 'slow or not slow' tests/integration/advice \
		tests/conformance/commands/test_no_harm.py tests/conformance/client/test_reading_cost.py \
		tests/integration/embedded/test_lab_command.py $(ARGS)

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

cluster: $(INSTALLED)
	@$(UNLESS_HELP) tests/conformance/api/install_etcd
	@$(BIN)/python -m tests.conformance.cluster $(ARGS)

crash: $(INSTALLED)
	@$(BIN)/python -m pytest -m slow tests/conformance/crash $(ARGS)

lessons: $(INSTALLED)
	@$(BIN)/python -m pytest -s -m 'slow or extended' tests/conformance/lessons $(ARGS)

article: $(INSTALLED)
	@$(BIN)/python -m pytest -m slow tests/repository/docs/test_tables.py $(LAB_TESTS) \
		tests/conformance/commands/test_lab.py tests/integration/node/test_toy_experiments.py $(ARGS)

installs: $(INSTALLED)
	@$(BIN)/python -m tests.integration.clients.install $(ARGS)

embedded: $(INSTALLED)
	@$(BIN)/python -m pytest -m 'slow or not slow' \
		$(filter-out $(LAB_TESTS),$(wildcard tests/integration/embedded/test_*.py)) \
		$(addprefix tests/integration/memory/,test_estimates.py test_figures.py test_trace_accuracy.py) \
		$(addprefix tests/conformance/,client/test_unlike_miniet.py commands/test_trace_data.py) \
		tests/unit/testing/test_check_cache.py \
		tests/repository/docs/test_testing.py tests/repository/docs/test_compaction.py $(ARGS)
	@$(UNLESS_HELP) $(BIN)/python -m pytest -o etcd_process=true tests/integration/embedded $(ARGS)

clients: $(INSTALLED)
	@$(UNLESS_HELP) $(BIN)/python -m tests.integration.clients.install
	@$(UNLESS_HELP) tests/conformance/api/install_etcd
	@$(BIN)/python -m tests.integration.clients $(ARGS)

# A current pip installs twice as fast as the one that comes with Python 3.11. That one
# is the fallback, for a Python whose own pip is missing or too old for --python.
$(BIN)/pip:
	@test -n "$(PYTHON)" || { echo "miniet needs Python 3.11 or later" >&2; exit 1; }
	@echo "creating .venv"
	@"$(PYTHON)" -m venv --without-pip .venv
	@$(PIP_ENVIRONMENT) "$(PYTHON)" -m pip --python $(BIN)/python install --retries 0 \
		'pip<27' 2>/dev/null || "$(PYTHON)" -m venv .venv

$(RUNNABLE): pyproject.toml | $(BIN)/pip
	@echo "installing miniet into .venv"
	@$(PIP) --editable '.[examples]'
	@touch $@

$(INSTALLED): pyproject.toml | $(BIN)/pip
	@echo "installing miniet and the development tools into .venv"
	@$(PIP) --editable '.[examples,dev]'
	@touch $(RUNNABLE) $@

# Checks the prerequisites of the compiled build.
compiler:
	@test -n "$(PYTHON)" || { echo "miniet needs Python 3.11 or later" >&2; exit 1; }
	@command -v cc >/dev/null || { echo "no C compiler (cc) found" >&2; exit 1; }
	@"$(PYTHON)" -c 'import pathlib, sys, sysconfig; \
		header = pathlib.Path(sysconfig.get_path("include"), "Python.h"); \
		sys.exit(None if header.exists() else f"{header} not found; install the Python headers")'

$(WHEELS)/built: setup.py pyproject.toml $(shell find miniet -type f ! -name '*.pyc') | compiler
	@echo "compiling with $(PYTHON); this takes several minutes"
	@"$(PYTHON)" -m venv .venv-compiled
	@rm -rf $(COMPILED_SOURCE) $(WHEELS)
	@mkdir $(COMPILED_SOURCE)
	@$(COPY_SOURCE) $(COMPILED_SOURCE)
	@MINIET_COMPILE=1 MINIET_OPTIMIZE=$(OPTIMIZE) $(COMPILED_PIP) wheel --no-deps \
		--wheel-dir $(WHEELS) ./$(COMPILED_SOURCE)
	@rm -rf $(COMPILED_SOURCE)
	@touch $@

# The dependencies are those in .venv: installing them again would take over a minute.
$(COMPILED): $(WHEELS)/built | $(INSTALLED)
	@echo "installing into .venv-compiled"
	@rm -f .venv-compiled/lib/python*/site-packages/dependencies.pth
	@$(COMPILED_PIP) install --force-reinstall --no-deps $(WHEELS)/*.whl
	@echo "$(CURDIR)"/.venv/lib/python*/site-packages \
		>"$$(echo .venv-compiled/lib/python*/site-packages)/dependencies.pth"
	@rm -f .venv-compiled/.installed-*
	@touch $@

clean:
	rm -rf .venv .venv-compiled demo soak build dist *.egg-info .mypy_cache .pytest_cache .ruff_cache .hypothesis
