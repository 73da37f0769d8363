# The build that compiles the core to C with mypyc. The Makefile includes this file, and
# its `bench` and `wheel` use the build.
#
#   make translate       check that mypyc can translate the core to C
#   make test-compiled   the tests of the core and the README's commands, compiled to C
#   make bench-large     expensive requests on 50,000 and 500,000 keys, against etcd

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
	tests/integration/node tests/property tests/simulation

.PHONY: translate test-compiled bench-large compiler

# The first step of the compiled build, on a copy. It needs no C compiler.
translate: $(INSTALLED)
	@copy=$$(mktemp -d) && trap 'rm -rf "$$copy"' EXIT && \
		$(COPY_SOURCE) "$$copy" && cd "$$copy" && \
		MINIET_COMPILE=1 "$(CURDIR)/$(BIN)/python" -c 'import runpy, setuptools; \
			setuptools.setup = lambda ext_modules: print("mypyc translated the core"); \
			runpy.run_path("setup.py")'

# Copy the tests into a tree that has the compiled package in place of the sources, so
# that their subprocesses import it too. mypyc's shared library must be beside the
# package, because it derives the modules' paths from its own.
test-compiled: $(COMPILED)
	@rm -rf $(COMPILED_TREE)
	@mkdir $(COMPILED_TREE)
	@cp -Rp tests benchmarks docs protos \
		Makefile README.md pyproject.toml setup.py $(COMPILED_TREE)
	@cd $(COMPILED_TREE) && \
		ln -s ../lib/python*/site-packages/miniet ../lib/python*/site-packages/*__mypyc.* . && \
		"$(CURDIR)"/.venv-compiled/bin/$(PYTEST) --compiled -m 'not (slow or etcd or traced or patching)' \
			$(COMPILED_SUITES) $(PYTEST_ARGS)
	@cd $(COMPILED_TREE) && \
		"$(CURDIR)"/.venv-compiled/bin/python -m tests.repository.docs.readme

bench-large: $(COMPILED)
	@.venv-compiled/bin/python benchmarks/large_store.py $(ARGS)

# Checks the prerequisites of the compiled build.
compiler:
	@test -n "$(PYTHON)" || { echo "miniet needs Python 3.15 or later" >&2; exit 1; }
	@command -v cc >/dev/null || { echo "no C compiler (cc) found" >&2; exit 1; }
	@"$(PYTHON)" -c 'import pathlib, sys, sysconfig; \
		header = pathlib.Path(sysconfig.get_path("include"), "Python.h"); \
		sys.exit(None if header.exists() else f"{header} not found; install the Python headers")'

$(WHEELS)/built: setup.py pyproject.toml $(shell find miniet -type f ! -name '*.pyc') | compiler
	@echo "compiling with $(PYTHON); this takes several minutes"
	@"$(PYTHON)" -m venv --clear .venv-compiled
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
