# Everything runs in .venv, made on first use from any Python >= 3.11.
#
#   make demo     why etcd uses 2 GB for one key; ARGS=--verbose prints the tables
#   make test     style, types and tests
#   make lint     style and types only
#   make test-compiled   the same tests on the core compiled to C
#   make bench    the benchmarks, compiled; ARGS="puts --rounds 1" for some of them
#   make bench-large     expensive requests on 50,000 and 500,000 keys, against etcd
#   make wheel    a compiled wheel in dist/; installing it needs no compiler
#   make protos   generate miniet/pb from protos/
#
# What takes longer; tests/README.md has the last results:
#
#   make oracle   10 minutes of random commands to miniet and to real etcds alike
#   make mutants  break the core on purpose: does a test notice each time?
#   make soak     20 minutes of mixed load: does anything grow, or get lost?
#   make simulate 10 minutes of whole servers under seeded faults and time
#   make hostile  every attack on the port at full size, beside a real etcd
#   make advice   do what the doctor says, on miniet and etcd 3.4 to 3.6: does it help?
#   make incidents   score the doctor on 100 generated incidents on real etcds
#   make cluster  10 minutes of miniets and real etcds in one cluster, under faults
#   make large    500,000 keys: no request causes an election or expires a lease
#   make crash    200 kills under load, and every bit of the files' headers
#   make embedded the fixtures: faults beside a real etcd, 1,000 shuffled tests
#   make installs miniet beside each Python client, and at its lowest dependencies
#   make clients  other people's clients, by their own tests, on etcd and on miniet

PYTHON ?= $(shell for python in python3 python3.13 python3.12 python3.11; do \
	"$$python" -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null \
	&& echo "$$python" && break; done)

# Container images often set this. Each of the processes that tests and the demo start
# would then compile all of miniet again.
unexport PYTHONDONTWRITEBYTECODE

BIN := .venv/bin
INSTALLED := .venv/.installed

# What takes a C compiler, and minutes after each change; less with OPTIMIZE=0, which is
# enough for tests.
OPTIMIZE ?= 3
COMPILED := .venv-compiled/.installed-$(OPTIMIZE)
WHEELS := .venv-compiled/wheel-$(OPTIMIZE)
COMPILED_PIP := .venv-compiled/bin/python -m pip --quiet --disable-pip-version-check
COMPILED_TREE := .venv-compiled/tree
# Compiled away from here: setuptools leaves its own files beside the sources, and .venv
# may be installed from them at the same time.
COMPILED_SOURCE := .venv-compiled/source

# As in `make oracle ARGS="--seconds 60 --seed 7"`; each target's command says --help.
ARGS ?=

.PHONY: demo test test-compiled compiler lint bench bench-large wheel large protos clean oracle mutants soak simulate hostile advice incidents crash cluster installs embedded clients

demo: $(INSTALLED)
	@$(BIN)/miniet lab run case-study --out demo $(ARGS)

# Every check runs, whatever the one before it said, and pytest has the last word.
test: $(INSTALLED)
	@status=0; \
	$(BIN)/ruff check . || status=1; \
	$(BIN)/ruff format --check . || status=1; \
	$(BIN)/mypy || status=1; \
	$(BIN)/python -m pytest -n auto --dist worksteal $(PYTEST_ARGS) || status=1; \
	exit $$status

# Beside copies of what the tests need lies the compiled miniet in place of the sources:
# they and the processes that they start find it where they look for it anyway.
test-compiled: $(COMPILED)
	@rm -rf $(COMPILED_TREE)
	@mkdir $(COMPILED_TREE)
	@cp -Rp tests benchmarks protos \
		Makefile README.md pyproject.toml setup.py $(COMPILED_TREE)
	@cd $(COMPILED_TREE) && ln -s ../lib/python*/site-packages/miniet . && \
		../bin/python -m pytest --compiled -n auto --dist worksteal $(PYTEST_ARGS)

lint: $(INSTALLED)
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy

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
	@$(BIN)/python -m pytest -m slow tests/conformance/cluster/test_large_store.py $(ARGS)

protos: $(INSTALLED)
	$(BIN)/python protos/generate.py

oracle: $(INSTALLED)
	@tests/conformance/api/install_etcd
	@$(BIN)/python -m tests.conformance.api.lockstep --seconds 600 $(ARGS)

mutants: $(INSTALLED)
	@$(BIN)/python -m tests.mutations $(ARGS)

soak: $(INSTALLED)
	@$(BIN)/python -m tests.soak --out soak $(ARGS)

simulate: $(INSTALLED)
	@$(BIN)/python -m tests.simulation --seconds 600 $(ARGS)

hostile: $(INSTALLED)
	@$(BIN)/python -m tests.conformance.hostile $(ARGS)

advice: $(INSTALLED)
	@tests/conformance/api/install_etcd
	@$(BIN)/python -m pytest -m 'slow or not slow' tests/advice \
		tests/conformance/commands/test_no_harm.py \
		tests/embedded/test_lab_command.py $(ARGS)

incidents: $(INSTALLED)
	@tests/conformance/api/install_etcd
	@$(BIN)/python -m benchmarks.incidents $(ARGS)

cluster: $(INSTALLED)
	@tests/conformance/api/install_etcd
	@$(BIN)/python -m tests.conformance.cluster $(ARGS)

crash: $(INSTALLED)
	@$(BIN)/python -m pytest -m slow tests/conformance/crash $(ARGS)

installs: $(INSTALLED)
	@$(BIN)/python -m tests.clients.install $(ARGS)

embedded: $(INSTALLED)
	@$(BIN)/python -m pytest -m 'slow or not slow' tests/embedded $(ARGS)

clients: $(INSTALLED)
	@$(BIN)/python -m tests.clients.install
	@tests/conformance/api/install_etcd
	@$(BIN)/python -m tests.clients $(ARGS)

$(INSTALLED): pyproject.toml
	@test -n "$(PYTHON)" || { echo "miniet needs Python 3.11 or later" >&2; exit 1; }
	@echo "installing into .venv with $(PYTHON)"
	@"$(PYTHON)" -m venv .venv
	@$(BIN)/python -m pip install --quiet --disable-pip-version-check \
		--editable '.[dev]'
	@touch $@

# Says what is missing to compile, if anything is.
compiler:
	@test -n "$(PYTHON)" || { echo "miniet needs Python 3.11 or later" >&2; exit 1; }
	@command -v cc >/dev/null || { echo "there is no C compiler (cc)" >&2; exit 1; }
	@"$(PYTHON)" -c 'import pathlib, sys, sysconfig; \
		header = pathlib.Path(sysconfig.get_path("include"), "Python.h"); \
		sys.exit(None if header.exists() else f"there is no {header}")'

$(WHEELS)/built: setup.py pyproject.toml $(shell find miniet -type f ! -name '*.pyc') | compiler
	@echo "compiling with $(PYTHON); this takes several minutes"
	@"$(PYTHON)" -m venv .venv-compiled
	@rm -rf $(COMPILED_SOURCE) $(WHEELS)
	@mkdir $(COMPILED_SOURCE)
	@cp -Rp miniet setup.py pyproject.toml README.md LICENSE NOTICE $(COMPILED_SOURCE)
	@MINIET_COMPILE=1 MINIET_OPTIMIZE=$(OPTIMIZE) $(COMPILED_PIP) wheel --no-deps \
		--wheel-dir $(WHEELS) ./$(COMPILED_SOURCE)
	@rm -rf $(COMPILED_SOURCE)
	@touch $@

# Twice: pip keeps an installed wheel of the same version unless it is forced.
$(COMPILED): $(WHEELS)/built
	@echo "installing into .venv-compiled"
	@$(COMPILED_PIP) install --force-reinstall --no-deps $(WHEELS)/*.whl
	@$(COMPILED_PIP) install "$$(echo $(WHEELS)/*.whl)[dev]"
	@rm -f .venv-compiled/.installed-*
	@touch $@

clean:
	rm -rf .venv .venv-compiled demo soak build dist *.egg-info .mypy_cache .pytest_cache .ruff_cache .hypothesis
