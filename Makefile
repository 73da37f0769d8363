# Everything runs in .venv, created on first use with Python 3.15 or later.
#
#   make demo       why etcd uses 2 GB for one key
#   make test       lint, type checks and the tests that need nothing but Python
#   make test-all   also the slower tests, and those with etcds and a browser
#   make lint       lint and type checks only
#   make bench      the benchmarks, compiled; ARGS="puts --rounds 1" for some of them
#   make wheel      a compiled wheel in dist/; installing it needs no compiler
#   make docs       generate docs/cli.md and docs/supported.md
#   make protos     generate miniet/pb from protos/
#   make clean      remove the environments, builds and caches
#
# tests/checks.mk lists the longer checks, and tests/compiled.mk those of the compiled build.

IS_SUPPORTED := import sys; sys.exit(sys.version_info < (3, 15))
PYTHON ?= $(shell for python in python3 python3.15; do \
	"$$python" -c '$(IS_SUPPORTED)' 2>/dev/null \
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
VENV := .venv/.python-3.15
RUNNABLE := .venv/.runnable
TESTABLE := .venv/.testable
INSTALLED := .venv/.installed

# tests/support/workers.py counts the available CPUs and memory.
WORKERS ?= auto
PYTEST := python -m pytest -n $(WORKERS) --maxprocesses 12 --dist worksteal
QUICK := not (slow or extended or etcd)
# Runs every linter, even if one fails.
LINT := status=0; $(BIN)/ruff check . || status=1; \
	$(BIN)/ruff format --check . || status=1; $(BIN)/mypy || status=1; exit $$status

ARGS ?=

# Two installations into .venv must not overlap.
.NOTPARALLEL:

.DEFAULT_GOAL := demo
.PHONY: demo test test-all lint bench wheel docs protos clean

include tests/compiled.mk tests/checks.mk

demo: $(RUNNABLE)
	@$(BIN)/python -m miniet.cli.demo $(ARGS)

# The linters run beside pytest. If they pass, the output ends with its summary.
# They are part of a pipeline, because a background job would ignore Ctrl-C.
test: $(TESTABLE)
	@echo "running ruff and mypy beside the tests; any errors follow at the end"
	@log=$$(mktemp) || exit; trap 'rm -f "$$log"' EXIT; trap 'exit 130' INT; exec 3<&0; \
	{ ($(LINT)) >"$$log" 2>&1 && rm "$$log"; } | \
	$(BIN)/$(PYTEST) -m '$(QUICK)' $(PYTEST_ARGS) <&3; status=$$?; \
	if [ -e "$$log" ]; then cat "$$log"; status=1; fi; \
	exit $$status

test-all: $(INSTALLED) test
	@$(BIN)/$(PYTEST) -m '(extended or etcd) and not slow' $(PYTEST_ARGS)

lint: $(TESTABLE)
	@$(LINT)

bench: $(COMPILED)
	@.venv-compiled/bin/python benchmarks/run.py $(ARGS)

# The wheel fits this platform and Python version.
wheel: $(WHEELS)/built
	@mkdir -p dist
	@cp $(WHEELS)/*.whl dist
	@echo dist/$$(basename $(WHEELS)/*.whl)

docs: $(INSTALLED)
	$(BIN)/python -m tests.repository.docs.generate

protos: $(INSTALLED)
	$(BIN)/python protos/generate.py

# Replace a .venv that an older Python created.
$(VENV):
	@test -n "$(PYTHON)" || { echo "miniet needs Python 3.15 or later" >&2; exit 1; }
	@echo "creating .venv"
	@$(BIN)/python -c 'import pip; $(IS_SUPPORTED)' 2>/dev/null || \
		"$(PYTHON)" -m venv --clear .venv
	@touch $@

$(RUNNABLE): pyproject.toml | $(VENV)
	@echo "installing miniet into .venv"
	@$(PIP) --editable '.[examples]'
	@touch $@

$(TESTABLE): $(RUNNABLE)
	@echo "installing the test tools into .venv"
	@$(PIP) --group test
	@touch $@

$(INSTALLED): $(RUNNABLE)
	@echo "installing the development tools into .venv"
	@$(PIP) --group dev
	@touch $(TESTABLE) $@

clean:
	rm -rf .venv .venv-compiled demo soak build dist *.egg-info .mypy_cache .pytest_cache .ruff_cache .hypothesis
