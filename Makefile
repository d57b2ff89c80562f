# The tasks of the project. Each installs what it needs into .venv first.
PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
EXTRAS := dev,demo,dataframes,sqlalchemy,traces
# The versions that checks and tests passed with. pip reads the second name for what it builds with.
CONSTRAINTS := deploy/constraints.txt
export PIP_CONSTRAINT := $(CONSTRAINTS)
export PIP_BUILD_CONSTRAINT := $(CONSTRAINTS)
NEWEST := $(VENV)/newest
# Tests that run at the same time. Many wait for servers, so three fill two cores.
WORKERS ?= 3

.PHONY: setup renew demo test check lint types imports protos-check protos release-data release-surface bench fix clean

setup: $(VENV)/.installed

$(VENV)/.installed: pyproject.toml $(CONSTRAINTS)
	$(PYTHON) -m venv $(VENV)
	$(BIN)/python -m pip install --quiet --disable-pip-version-check -e '.[$(EXTRAS)]'
	touch $@

# Tries the newest versions that pyproject.toml allows, and keeps them if checks and tests pass. Run it
# with the oldest Python that is supported: what it takes suits later ones, too.
renew:
	rm -rf $(NEWEST)
	$(MAKE) VENV=$(NEWEST) EXTRAS=$(EXTRAS),bench CONSTRAINTS= check test
	( echo "# The versions that checks and tests passed with; 'make renew' writes this file." && \
	$(NEWEST)/bin/python -m pip freeze --all --exclude pip --exclude-editable ) >$(NEWEST)/constraints.txt
	mv $(NEWEST)/constraints.txt $(CONSTRAINTS)
	rm -rf $(NEWEST)

demo: setup
	$(BIN)/python -m bench.demo

# Tests start many processes. Where Python may not write bytecode, each of them would compile all.
test: setup
	$(BIN)/python -m compileall -q aggregator alder alder_log alder_server controller leaf tailer tests
	$(BIN)/python -m pytest -n $(WORKERS) --dist loadscope --no-loadscope-reorder $(PYTEST_ARGS)

check: lint types imports protos-check

lint: setup
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .

types: setup
	$(BIN)/mypy

imports: setup
	$(BIN)/lint-imports

protos-check: setup
	$(BIN)/python protos/generate.py --check

protos: setup
	$(BIN)/python protos/generate.py

release-data: setup
	PYTHONPATH=tests/integration/support:deploy/dev $(BIN)/python tests/releases/make.py

release-surface: setup
	$(BIN)/python tests/releases/surface.py

bench: setup
	$(BIN)/python -m pip install --quiet --disable-pip-version-check -e '.[bench]'
	$(BIN)/python -m bench.run $(BENCH_ARGS)

fix: setup
	$(BIN)/ruff check --fix .
	$(BIN)/ruff format .

clean:
	rm -rf $(VENV) .mypy_cache .ruff_cache .hypothesis
