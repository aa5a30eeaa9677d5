# Everything that a person or CI runs. Each target makes .venv when it is missing or outdated.
# A distribution's Python is built with optimizations, and takes a fifth less time than one that was built without.
PYTHON ?= $(shell /usr/bin/python3.11 -c 'import ensurepip, sys; print(sys.executable)' 2>/dev/null || echo python3)
BIN := .venv/bin
INSTALLED := .venv/installed
CHECKABLE := .venv/checkable
TESTABLE := .venv/testable
# Installs the locks in seconds. pip refuses them when a package asks for an extra of another one (`name[extra]`).
INSTALL = $$(command -v uv || echo $(BIN)/uv) pip install --quiet --python $(BIN)/python --require-hashes
# Some images set this variable. Python then caches no bytecode, and each process of a cluster compiles the project.
export PYTHONDONTWRITEBYTECODE :=

.PHONY: install demo test test-all test-rest suite-quick suite-rest suite-simulated suite-alone coverage check
.PHONY: idle-checks newest-python static lint types
.PHONY: javascript simulate audit sbom torture slowness soak fuzz measure bench growth image systemd docs manifests screenshots lock clean

install: $(INSTALLED)

$(INSTALLED): .ci/requirements.txt pyproject.toml
	$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11) and "Python 3.11 or newer is needed, this is " + sys.version)'
	@echo 'installing libraries and a Java into .venv, once: 470 MB, up to a minute'
	test -x $(BIN)/python -a -x $(BIN)/pip || $(PYTHON) -m venv --clear .venv
	command -v uv || $(BIN)/pip install --quiet --require-hashes --requirement .ci/uv.txt
	$(INSTALL) --compile-bytecode --requirement .ci/requirements.txt
	-$(BIN)/python -m scripts.prepare
	touch $@

# The tests import a small part of their libraries, so these are compiled on first use.
$(CHECKABLE): $(INSTALLED) .ci/requirements-check.txt
	@echo 'installing what the quick tests need into .venv, once'
	$(INSTALL) --requirement .ci/requirements-check.txt
	touch $@

$(TESTABLE): $(CHECKABLE) .ci/requirements-test.txt
	@echo 'installing what the other tests need into .venv, once: up to a minute'
	$(INSTALL) --requirement .ci/requirements-test.txt
	touch $@

demo: $(INSTALLED)
	$(BIN)/python -m scripts.demo

# The quick tests run in several processes, because some wait while others compute. One or two cores get only
# three, because each process imports the whole product, and its clusters use CPU time even while they wait for a core.
PROCESSES ?= $(if $(filter 1 2,$(shell getconf _NPROCESSORS_ONLN)),3,4)
PYTEST = $(BIN)/python -m pytest --quiet
# By default pytest ends by deleting the temporary folders of earlier runs, which takes minutes after the long suite.
KEEP_EARLIER := -o tmp_path_retention_count=100
QUICK = $(PYTEST) $(KEEP_EARLIER) -o tmp_path_retention_policy=failed
# Without a number, --jobs starts all targets at once.
SIDE_BY_SIDE := --no-print-directory --jobs

# Format, lint, unit tests, some simulator seeds and the walk of docs/start/failover.md.
test: lint suite-quick

# `make test` with the type checker in place of the walk, so without Java.
check: static
	@$(MAKE) --no-print-directory suite-quick QUICK_OPTIONS='--deselect tests/cluster'

# Everything. CI adds `newest-python`.
test-all:
	$(MAKE) test
	$(MAKE) test-rest

# What `make test` leaves out.
test-rest: $(TESTABLE)
	@$(MAKE) --no-print-directory suite-rest; status=$$?; \
		$(MAKE) $(SIDE_BY_SIDE) --keep-going suite-alone idle-checks && exit $$status

# These may run slowly, so they use the core that `suite-alone` leaves while its clusters wait.
idle-checks: $(TESTABLE)
	@nice -n 19 $(MAKE) --no-print-directory --keep-going suite-simulated types javascript audit $(MORE_IDLE_CHECKS)

suite-quick: $(CHECKABLE)
	@$(MAKE) $(SIDE_BY_SIDE) --keep-going $(addprefix quick-share-,$(shell seq $(PROCESSES)))

quick-share-%:
	$(QUICK) --share=$*/$(PROCESSES) $(QUICK_OPTIONS)

# Real clusters wait so much that three processes leave a seventh of two cores idle.
suite-rest: $(TESTABLE)
	$(PYTEST) tests --ignore tests/simulation -m 'slow and not alone' --numprocesses 4 --durations 30

suite-simulated: $(CHECKABLE)
	$(PYTEST) $(KEEP_EARLIER) tests/simulation -m 'slow and not alone' --numprocesses 2 --timeout 1500

suite-alone: $(TESTABLE)
	$(PYTEST) $(KEEP_EARLIER) tests -m 'slow and alone'

# Branch coverage, with the threshold in pyproject.toml. CI leaves it out, because tracing doubles the time of the tests.
coverage: $(TESTABLE)
	$(BIN)/coverage erase
	$(MAKE) --jobs 1 suite-quick suite-rest suite-simulated PYTEST='$(BIN)/coverage run -m pytest --quiet'
	$(BIN)/coverage combine --quiet
	$(BIN)/coverage report

# Only files that git tracks are checked, so that a scratch file in the checkout does not fail the tests.
SOURCES := common facade nodes registry scripts
tracked = $(or $(wildcard $(shell git ls-files $(1:%='%/*.py') 2>/dev/null)),$(1))
static: lint types

lint: $(CHECKABLE)
	@$(BIN)/ruff format --check $(call tracked,$(SOURCES) tests docs)
	@$(BIN)/ruff check $(call tracked,$(SOURCES) tests docs)

# The first run takes most of a minute, for which `make test` has no room.
types: $(CHECKABLE)
	@$(BIN)/mypy $(call tracked,$(SOURCES))

# Collects the tests on the newest Python; needs micromamba, so only CI adds it to the other checks.
newest-python: $(INSTALLED)
	.ci/newest-python

# The format and the lint of the page's JavaScript; needs npm. `.ci/javascript/check --write` formats it.
javascript:
	.ci/javascript/check

# Replication under simulated faults, so many seeds; a seed that fails is printed, and replays with FIRST=seed SEEDS=1.
SEEDS ?= 300
FIRST ?= 0
simulate: $(CHECKABLE)
	$(BIN)/python -m tests.simulation.run --seeds $(SEEDS) --first $(FIRST)

# Unsafe imports (`lint` has Ruff's other security rules), and known vulnerabilities in the lock that contains the other
# locks. A source of advisories that does not answer is reported, and is no failure.
audit: $(TESTABLE)
	@$(BIN)/ruff check --preview --select S4 --ignore S404 $(call tracked,$(SOURCES))
	$(BIN)/python -m tests.tools.advisories .ci/requirements-test.txt

# The software bill of materials (CycloneDX).
sbom: $(TESTABLE)
	mkdir -p build
	$(BIN)/cyclonedx-py requirements --pyproject pyproject.toml --output-reproducible --output-file build/sbom.json .ci/requirements.txt

# Faults on real clusters under load: everything at once for MIXED_S seconds, then each fault alone, about 25 s a fault.
MIXED_S ?= 180
torture: $(INSTALLED)
	$(BIN)/python -m tests.chaos.mixed --seconds $(MIXED_S) --seed $(SEED)
	$(BIN)/python -m tests.chaos.torture

# Three hosts with slow processors or disks, in turn with an earlier commit; about 20 minutes. Needs root and cc.
AGAINST ?= 295734112
slowness: $(CHECKABLE)
	$(BIN)/python -m tests.chaos.slow --against $(AGAINST)

# A loaded cluster with a random fault every half minute, for so many minutes; a report in data/.
MINUTES ?= 60
soak: $(INSTALLED)
	$(BIN)/python -m tests.chaos.soak --minutes $(MINUTES) --report data/soak.json

# Fuzzing over HTTP and the wire, about 20 minutes; each finding becomes a test.
SEED ?= 1
fuzz: $(TESTABLE)
	$(BIN)/python -m tests.fuzz.run --http 200000 --frames 1000000 --seconds-of-coverage 300 --seed $(SEED)

# Writes the tables of docs/measurements.md and the README; about 9 minutes, on a machine that does nothing else.
measure: $(INSTALLED)
	$(BIN)/python -m tests.bench

bench: measure

# Times each command, route and screen at two sizes, in turn with AGAINST; up to an hour.
growth: $(INSTALLED)
	$(BIN)/python -m tests.bench.growth --against $(AGAINST) $(OPTIONS)

# Builds the image on a Debian from debootstrap, and runs the tests of containers on it; elsewhere they use an imitation.
# Needs root, podman, debootstrap and bubblewrap. JAVA=yes builds it with Java.
JAVA ?= no
image: $(CHECKABLE)
	.ci/kubernetes
	$(BIN)/python -m tests.tools.image --java $(JAVA) build/image
	BUILT_IMAGE=build/image $(PYTEST) tests/cluster/containers

# Tests `threefold setup` under a real systemd, in containers of a Debian with nginx and PostgreSQL.
# Needs root, debootstrap and systemd-nspawn (the package systemd-container). The Debian stays in build/systemd.
# It takes over an hour, most of it waiting.
systemd: $(TESTABLE)
	$(BIN)/python -m tests.systemd.debian build
	$(PYTEST) --exitfirst tests/systemd/scenarios.py tests/systemd/lifecycle.py tests/systemd/crashes.py
	$(PYTEST) tests/systemd/total_loss.py
	$(PYTEST) tests/systemd/changed_settings.py
	$(PYTEST) tests/systemd/restarts.py
	$(PYTEST) tests/systemd/health.py

# Pins what pyproject.toml asks for, with hashes and without addresses. The locks hold for Python 3.11 and later.
LOCK := $(BIN)/uv pip compile --quiet --generate-hashes --no-header --no-emit-index-url --no-annotate \
	--universal --python-version 3.11
lock: $(TESTABLE)
	$(LOCK) --upgrade --constraint .ci/constraints.txt --all-extras --output-file .ci/requirements-test.txt pyproject.toml
	$(LOCK) --constraint .ci/requirements-test.txt --extra cluster --extra source-maps \
		--output-file .ci/requirements.txt pyproject.toml
	$(LOCK) --constraint .ci/requirements-test.txt --extra source-maps \
		--output-file .ci/requirements-embedded.txt pyproject.toml
	$(LOCK) --constraint .ci/requirements-test.txt --extra cluster --extra otel --extra check \
		--output-file .ci/requirements-check.txt pyproject.toml
	echo uv | $(LOCK) --constraint .ci/requirements-test.txt --output-file .ci/uv.txt -

# Documents that are generated from the code.
docs: $(INSTALLED)
	$(BIN)/python -m tests.tools.reference

# The manifests in docs/examples/kubernetes, from the chart.
manifests: $(CHECKABLE)
	.ci/kubernetes
	$(BIN)/python -m tests.tools.manifests

# Pictures of the web UI, with the logs of tests/stack; takes 6 minutes, and needs root, bwrap and Chromium.
screenshots: $(TESTABLE)
	$(BIN)/python -m tests.tools.screenshots

# Removes .venv and the data of scripts/launch.sh. A folder in which `threefold serve` has run stays.
SERVED := -name serve -o -name serve.toml -o -name serve.lock -o -name served-here
clean:
	rm -rf .venv
	@if [ -L data ] || [ -n "$$(find data -maxdepth 1 ! -name serve \( $(SERVED) \) 2>/dev/null)" ]; then \
		echo "keeping data: it is a link, or has a log of threefold serve"; exit; fi; \
	for entry in data/* data/.[!.]*; do \
		if [ ! -e "$$entry" ] || { served=$$(find "$$entry" $(SERVED)) && [ -z "$$served" ]; }; then rm -rf "$$entry"; \
		else echo "keeping $$entry: it has a log of threefold serve"; fi; \
	done; \
	rmdir data 2>/dev/null || true
