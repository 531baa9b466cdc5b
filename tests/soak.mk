# The tests that take too long for `make test-all`.

# Where `make soak` keeps its progress and the histories that failed.
SOAK ?= $(HOME)/.cache/janus/soak
SEEDS ?= 10000
# The commit of the latest release, from which the rolling upgrade starts, and whose servers the latest level locks out.
RELEASED = 7907d664
export JANUS_RELEASED_BIN_DIR ?= $(HOME)/.cache/janus/release-$(RELEASED)

##@ Run long tests

# New seeds, full sizes and repetition: hours.
soak: ## Run new seeds and the slow tests for hours (root, Go, micromamba)
	@$(STAGES) soak-seeds soak-lifetime soak-model switch-kills soak-tests stress differential stream-processors adoption \
	    adoption-kraft tiered mirror mirror-scenarios deployment-scenarios lab-scenarios store-scenarios dashboards \
	    kubernetes

# Resumes at the first seed that has not passed, and keeps the histories that fail.
soak-seeds: build-simulation
	$(SIMULATION) --mode zookeeper sweep --from 100000 --count 20; status=$$?; for mode in $(SIMULATED); do \
	    $(SIMULATION) --mode $$mode seeds --from 100000 --count $(SEEDS) --require-coverage --resume $(SOAK)/$$mode \
	        --keep $(SOAK)/$$mode-histories || status=1; \
	done; exit $$status

soak-lifetime:
	@$(STAGES) lifetime-scripts SCRIPTS='tests/lifetime/scripts/slow/*.txt' lifetime

soak-model: build-test-programs
	$(TESTING)/switch-model --deep
	$(TESTING)/election-model --deep

# $(call if-selected,TESTS,COMMAND) runs the command if FILTER selects one of the end-to-end tests.
if-selected = tests=$$($(CARGO_NEXTEST) list $(DEV_FLAGS) --test end_to_end --run-ignored all \
    --message-format oneline -E '$(1) & $(SELECTED)') && if [ -n "$$tests" ]; then $(2); fi

soak-tests: build-test-programs build-tests tools-test ## Run the slow tests; FILTER selects some
	@deploy/setup/packages btrfs-progs e2fsprogs strace xfsprogs
	go -C tests/clients/go/secure-client mod download
	go -C docs/examples/go mod download
	$(call if-selected,test(lab::libraries::),$(MAKE) --no-print-directory tools-applications)
	$(call if-selected,test(rolling_upgrade::),tests/setup/release $(RELEASED) $(JANUS_RELEASED_BIN_DIR))
	PROPTEST_RNG_SEED=$(shell date +%s) $(NEXTEST_SOAK) --no-tests pass -E '$(SELECTED)'; status=$$?; \
	    $(NEXTEST_SOAK) --no-tests pass --run-ignored only -E 'test(soak_) & $(SELECTED)' && exit $$status

# FLAGS=--help lists the scenarios.
mirror-scenarios: build-test-programs tools-clients ## Fail over, fail back and promote between two Janus clusters
	@tests/setup/jars tests/compatibility/streams/pom.xml $(STREAMS_LIBS)
	tests/setup/release $(RELEASED) $(JANUS_RELEASED_BIN_DIR)
	STREAMS_LIBS=$(STREAMS_LIBS) $(ISOLATED) $(PYTHON_HOME)/bin/python -B -u \
	    tests/scenarios/mirror/scenario.py $(SOAK)/mirror $(FLAGS)

# FLAGS=--list lists the scenarios, and FLAGS=--shell starts machines for work by hand. Their systemd, sshd, sudo and
# ZooKeeper are in a Debian root of their own. The program makes its own namespaces.
deployment-scenarios: build-test-programs tools-clients ## Deploy, change and upgrade machines with systemd and sshd (root)
	@deploy/setup/packages binutils debootstrap iproute2 openssh-client strace libbz2-dev liblz4-dev librocksdb-dev \
	    libsnappy-dev libssl-dev libzstd-dev zlib1g-dev
	tests/setup/release $(RELEASED) $(JANUS_RELEASED_BIN_DIR)
	JANUS_BIN_DIR=$(TESTING) $(PYTHON_HARNESS) $(PYTHON_HOME)/bin/python -B -u \
	    tests/scenarios/deployment/scenario.py $(SOAK)/deployment $(FLAGS)

# FLAGS=--help lists the scenarios. The seeds resume on the same commit.
lab-scenarios: build-test-programs tools-clients ## Check what `janus lab test` says about 60 generated services
	@tests/setup/jars tests/compatibility/streams/pom.xml $(STREAMS_LIBS)
	@tests/setup/frameworks $(FRAMEWORKS_HOME)
	FRAMEWORKS_HOME=$(FRAMEWORKS_HOME) STREAMS_LIBS=$(STREAMS_LIBS) $(ISOLATED) $(PYTHON_HOME)/bin/python -B -u \
	    tests/scenarios/lab/scenario.py $(SOAK)/lab-$(JANUS_BUILD) $(FLAGS)

# FLAGS=--help lists the options. The 100 random sequences take an hour, and need an otherwise idle machine.
store-scenarios: build-test-programs tools-test tools-clients ## Compare `janus explain`, replays and store pages with what happened
	$(ISOLATED) $(PYTHON_HOME)/bin/python -B -u tests/scenarios/stores/scenario.py $(SOAK)/stores $(FLAGS)

# Finds the races that an idle machine hides.
stress: build-tests tools-test ## Run every crate test 20 times, many more at once than there are cores
	$(NEXTEST) --profile stress --stress-count 20 -E '$(SELECTED)'

# Kills a server at every step of a mode switch, in both directions: 60 kills in half an hour. Resumes on the same commit.
switch-kills: build-test-programs tools-test
	$(TESTING)/janus lab run switch-kills --mode raft --resume --out $(SOAK)/switch-kills-$(JANUS_BUILD)

# 20 mode switches from each mode, at 10,000 records per second.
switches: build-test-programs tools-test ## Switch the mode 20 times from each mode, under load
	JANUS_SWITCHES=20 $(NEXTEST_SOAK) -E 'test(switches::a_loaded)'

# Enables each mutant and reports how many seeds it takes to find; then the lab must find some in real clusters.
mutants: build-test-programs tools-test ## Check that the tests find each deliberate bug
	$(SIMULATION) mutants
	$(BUILD_TESTING) -p mutant-servers --features mutant-servers/servers --bin 'mutant-*'
	$(NEXTEST_SOAK) --run-ignored only -E 'test(lab::experiments::a_cluster_that_is_wrong) | test(soak_each_mutant)'

# Fuzzes each parser for FUZZ_SECONDS. Resumes from FUZZ, which keeps the corpus; FUZZ_TARGETS selects targets.
FUZZ ?= $(HOME)/.cache/janus/fuzz
FUZZ_SECONDS ?= 600
fuzz: tools ## Fuzz each parser for FUZZ_SECONDS
	RUSTC_WORKSPACE_WRAPPER=$(CURDIR)/tests/fuzz/instrument CARGO_INCREMENTAL=0 \
	    $(BUILD_DEV) --features fuzz/engine --bin fuzzer
	tests/fuzz/run $(CARGO_TARGET_DIR)/debug/fuzzer $(FUZZ) $(FUZZ_SECONDS) $(FUZZ_TARGETS)
