# The builds and stages of `make check`, `make test` and `make test-all`.

# The incremental build has its own directory, so that nothing installs, packages or measures it.
BUILD_TESTING = cargo build --locked --profile testing -p janus -p janus-broker -p janus-controller -p preload \
    -p container -p simulation -p switch-model -p election-model
TESTING = $(CARGO_TARGET_DIR)/testing
# The programs that the end-to-end tests run.
UNDER_TEST = $(TESTING)
CARGO_NEXTEST = env $(DEV_CFLAGS) $(TOOLS_HOME)/cargo-nextest/bin/cargo-nextest nextest
NEXTEST = TOOLS_HOME=$(TOOLS_HOME) JANUS_BIN_DIR=$(UNDER_TEST) JANUS_DEMO_BIN_DIR=$(DEV) JANUS_PYTHON=$(PYTHON_HOME)/bin/python \
    python3 tests/setup/summarize.py $@ $(CARGO_NEXTEST) run $(DEV_FLAGS)
# A nextest filter expression, for example: make e2e FILTER='test(kills::)'
FILTER ?= all()
# Without root, tests that mount file systems or create networks are reported as skipped.
PERMITTED = $(if $(filter 0,$(shell id -u)),all(),not test(/::machines::|as_root|^(deployment|rolling_upgrade)::/))
SELECTED = ($(FILTER)) & ($(PERMITTED))
# The tests that measure time are benchmarks: `make timings`.
TIMED = (test(/(^|::)timed_/) | test(=queues::delivery_gaps))
PYTHON_HARNESS = PYTHONPATH=$(CURDIR)/tests/harness/python
ISOLATED_PYTHON = JANUS_BIN_DIR=$(UNDER_TEST) $(PYTHON_HARNESS) tests/setup/isolate $(PYTHON_HOME)/bin/python -B -u
# Where a program keeps its files.
OUT ?= $(CARGO_TARGET_DIR)/out
FLINK = tests/compatibility/processors.py flink '$(FLINK_BUILD)/build/shop-job.jar:$(FLINK_BUILD)/libs/*' $(OUT)
STREAMS = tests/compatibility/processors.py streams '$(STREAMS_LIBS)/*' $(OUT)
TEST_CONTAINERS = $(DEV_CFLAGS) cargo test $(DEV_FLAGS) --features tests/containers --test containers -- --test-threads=1

SIMULATION = $(TESTING)/simulation
# The saved histories: those that once failed, and one of each family.
HISTORIES = tests/simulation/histories/*.txt
FAMILY_HISTORIES = tests/simulation/histories/families/*.txt
# The metadata stores of simulated clusters.
SIMULATED = memory raft zookeeper

##@ Run some of the tests

# The feature `mutants/possible` of the simulation applies to all of them. The servers still contain no code that
# enables a mutant.
build-test-programs: tools
	$(BUILD_TESTING)

build-simulation: tools
	$(BUILD_TESTING) --bin simulation

build-tests: build-demo
	$(BUILD_DEV) --tests

check-tests: tools-check ## Run the tests of `make check`; FILTER selects some
	$(NEXTEST) --tests --profile check -E '$(SELECTED)'

check-histories: build-tests
	for mode in raft zookeeper; do \
	    $(DEV)/simulation --mode $$mode seeds --from 1001 --count 10 || exit 1; \
	done

# What CI runs after `make test`. Nothing here may need the testing profile, whose build CI has no time for.
test-rest:
	@$(STAGES) lint raft-histories quick-tests long-targets

# What can be known of the long targets without running them.
long-targets: tools-python
	@deploy/setup/packages git
	python3 -B -m unittest discover --start-directory tests/release
	tests/lint/lint-sources python-tests $(LINTERS_HOME)

main-histories: build-tests
	for mode in raft zookeeper; do $(DEV)/simulation --mode $$mode play $(FAMILY_HISTORIES) || exit 1; done

raft-histories: build-tests
	$(DEV)/simulation --mode raft play $(HISTORIES)

# The profile `main` of .config/nextest.toml selects the tests.
main-tests: UNDER_TEST = $(DEV)
main-tests: tools-clients build-tests
	$(NEXTEST) --tests --profile main -E '$(SELECTED)'

quick-tests: UNDER_TEST = $(DEV)
quick-tests: build-tests tools-test
	$(NEXTEST) --tests --profile quick -E '$(SELECTED)'

# Real binaries and real Kafka clients.
e2e: build-test-programs build-demo tools-test ## Run the end-to-end tests that are not slow; FILTER='test(kills::)' selects some
	$(BUILD_DEV) --bin janus-broker --bin janus-controller --bin simulation --test end_to_end --test scenarios
	$(NEXTEST) --test end_to_end --test scenarios -E '$(SELECTED)'

SHARE ?= 1/1
slow-tests: build-test-programs build-tests tools-test ## Run the tests that FILTER selects, including the slow ones (Go)
	@deploy/setup/packages btrfs-progs e2fsprogs strace xfsprogs
	go -C tests/clients/go/secure-client mod download
	go -C docs/examples/go mod download
	$(NEXTEST) --tests --profile slow --run-ignored all --partition hash:$(SHARE) -E '($(SELECTED)) - $(TIMED)'

flink: build-test-programs flink-job ## Run the Flink job on the shop's events, and check its output
	$(ISOLATED_PYTHON) $(FLINK) --mode $(MODE) $(FLAGS)

flink-job: tools-compatibility
	mvn -q -B -f deploy/flink package -Doutput.directory=$(FLINK_BUILD)/build

# A cluster and its standby through long sequences of operations: docs/internals/lifetime.md.
LIFETIME ?= $(HOME)/.cache/janus/lifetime
LIFETIME_MINUTES ?= 60
LIFETIME_JOBS ?= 3
SCRIPTS ?= tests/lifetime/scripts/*.txt
LIFETIME_PYTHON = JANUS_BIN_DIR=$(UNDER_TEST) $(PYTHON_HARNESS) $(PYTHON_HOME)/bin/python -B
RUN_LIFETIME = $(LIFETIME_PYTHON) tests/lifetime/lifetime.py \
    --jobs $(LIFETIME_JOBS) --minutes $(LIFETIME_MINUTES)

lifetime: build-test-programs tools-test ## Run new seeds of the lifetime test for LIFETIME_MINUTES; resumes
	$(RUN_LIFETIME) generate --state $(LIFETIME)

lifetime-scripts: build-test-programs tools-test ## Replay the lifetime test's saved scripts, or SCRIPTS
	$(LIFETIME_PYTHON) -m unittest discover --start-directory tests/lifetime
	$(RUN_LIFETIME) replay --state $(CARGO_TARGET_DIR)/lifetime $(SCRIPTS)

lifetime-shrink: build-test-programs tools-test ## Shorten the failing SCRIPTS of the lifetime test
	$(if $(filter file,$(origin SCRIPTS)),$(error name the script: make lifetime-shrink SCRIPTS=FILE))
	$(RUN_LIFETIME) shrink --state $(CARGO_TARGET_DIR)/lifetime $(SCRIPTS)

# Every history that ever failed, and a fixed range of seeds.
simulation: build-simulation ## Replay the simulation's histories and a fixed range of seeds
	for mode in $(SIMULATED); do $(SIMULATION) --mode $$mode play $(HISTORIES) || exit 1; done
	$(SIMULATION) --mode zookeeper play tests/simulation/histories/zookeeper/*.txt
	$(SIMULATION) play tests/simulation/histories/mutants/*.txt
	$(SIMULATION) --mode raft sweep
	for mode in $(SIMULATED); do $(SIMULATION) --mode $$mode seeds --count 200 --twice || exit 1; done
