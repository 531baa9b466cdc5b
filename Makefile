# Two commands do it all on a fresh Debian machine: `make demo` and `make test`. `make help` lists the `##` lines.

# Clones share the intermediate files, so that dependencies are compiled once. Each has its own programs, and its own
# build of the workspace: see .cargo/rustc-wrapper.
export CARGO_BUILD_BUILD_DIR := $(or $(CARGO_BUILD_BUILD_DIR),$(CARGO_TARGET_DIR),$(HOME)/.cache/janus/target)
export CARGO_TARGET_DIR ?= $(CURDIR)/target
# Without these, clones would still share a dynamic library, whose name cargo does not hash, and clippy's results.
export __CARGO_DEFAULT_LIB_METADATA = janus
export CLIPPY_CONF_DIR = $(CURDIR)
KAFKA_HOME ?= $(HOME)/.cache/janus/kafka-4.3.0
export KAFKA_CLIENTS_LIBS ?= $(KAFKA_HOME)/libs
# The last version with ZooKeeper.
export KAFKA_ZOOKEEPER_HOME ?= $(HOME)/.cache/janus/kafka-3.9.1
export KAFKA_BENCH_HOME ?= $(HOME)/.cache/janus/kafka-4.4.0
PYTHON_HOME ?= $(HOME)/.cache/janus/python
LINTERS_HOME ?= $(HOME)/.cache/janus/linters
SUITES_HOME ?= $(HOME)/.cache/janus/client-suites
FLINK_BUILD ?= $(HOME)/.cache/janus/flink
STREAMS_LIBS ?= $(HOME)/.cache/janus/streams/libs
export TESTCONTAINERS_HOME ?= $(HOME)/.cache/janus/testcontainers
# The commit of the latest release, from which the rolling upgrade starts.
RELEASED = ff4e6b7d
export JANUS_RELEASED_BIN_DIR ?= $(HOME)/.cache/janus/release-$(RELEASED)
# The last release with feature level 1, whose servers a finalized cluster must lock out: 0.1.0.
LEVEL_1 = a5ebc50
export JANUS_LEVEL_1_BIN_DIR ?= $(HOME)/.cache/janus/release-$(LEVEL_1)
PREFIX ?= /usr/local
MODE ?= raft
ifeq ($(MODE),modes)
BENCH_FLAGS ?= --turns 21 throughput records requests
endif

TOOLS_HOME ?= $(HOME)/.cache/janus/tools
# The commit that the programs report as their build.
export JANUS_BUILD ?= $(shell git rev-parse --short HEAD 2>/dev/null)

# The dev profile, for the demo, clippy and `make test`: docs/internals/decisions/046-build-profiles.md.
# Always the whole workspace: a selection of packages changes features, and compiles dependencies again.
DEV_CFLAGS = CFLAGS='-g0 -O0'
DEV_FLAGS = --locked --workspace --no-default-features
BUILD_DEV = $(DEV_CFLAGS) cargo build $(DEV_FLAGS)
# The incremental build has its own directory, so that nothing installs, packages or measures it.
BUILD_TESTING = cargo build --locked --profile testing -p janus -p janus-broker -p janus-controller -p preload \
    -p container -p simulation -p switch-model
TESTING = $(CARGO_TARGET_DIR)/testing
DEV = $(CARGO_TARGET_DIR)/debug
# The programs that the end-to-end tests run.
UNDER_TEST = $(TESTING)
CARGO_DENY = $(TOOLS_HOME)/cargo-deny/bin/cargo-deny --locked --workspace
CARGO_NEXTEST = env $(DEV_CFLAGS) $(TOOLS_HOME)/cargo-nextest/bin/cargo-nextest nextest
NEXTEST = JANUS_BIN_DIR=$(UNDER_TEST) JANUS_DEMO_BIN_DIR=$(DEV) JANUS_PYTHON=$(PYTHON_HOME)/bin/python \
    python3 tests/setup/summarize.py $@ $(CARGO_NEXTEST) run $(DEV_FLAGS)
NEXTEST_SOAK = JANUS_SOAK=1 $(NEXTEST) --profile soak
# A nextest filter expression, for example: make e2e FILTER='test(kills::)'
FILTER ?= all()
# Without root, tests that mount file systems or create networks are reported as skipped.
PERMITTED = $(if $(filter 0,$(shell id -u)),all(),not test(/::machines::|as_root_/))
SELECTED = ($(FILTER)) & ($(PERMITTED))
# Runs every stage, even if an earlier one fails.
STAGES = $(MAKE) --no-print-directory --keep-going -j1

SIMULATION = $(TESTING)/simulation
# The saved histories: those that once failed, and one of each family.
HISTORIES = tests/simulation/histories/*.txt
FAMILY_HISTORIES = tests/simulation/histories/families/*.txt
# Where `make soak` keeps its progress and the histories that failed.
SOAK ?= $(HOME)/.cache/janus/soak
SEEDS ?= 10000
# The metadata stores of simulated clusters.
SIMULATED = memory raft zookeeper

BUILD_PACKAGES = gcc g++ make pkg-config libclang-dev librocksdb-dev libssl-dev zlib1g-dev
CONTAINER_PACKAGES = containernetworking-plugins debootstrap golang-github-containernetworking-plugin-dnsname \
    default-jdk-headless kcat maven podman podman-compose python3-venv runc
CLIENT_PACKAGES = kcat default-jre-headless maven openssl python3-venv zookeeper iproute2 procps
TEST_PACKAGES = chromium chromium-driver chromium-headless-shell systemd

# No target is a file.
.PHONY: $(shell sed -n 's/^\([a-z][a-z0-9-]*\):.*/\1/p' $(lastword $(MAKEFILE_LIST)))

# The three programs, the helpers of the container image, and the library with which the lab injects disk faults.
build: tools ## Build the fully optimized programs
	cargo build --locked --release

help: ## List these targets
	@sed -n 's/^\([a-z0-9-]*\):.*## /\1\t/p' $(MAKEFILE_LIST) | expand -t 20

# The feature `mutants/possible` of the simulation applies to all of them. The servers still contain no code that
# enables a mutant.
build-test-programs: tools
	$(BUILD_TESTING)

build-simulation: tools
	$(BUILD_TESTING) --bin simulation

build-tests: build-demo
	$(BUILD_DEV) --tests

# Naming an example gives the dependencies the features that they have in tests, so `make test` reuses this build.
build-demo: tools
	$(BUILD_DEV) --bin janus --bin janus-broker --bin janus-controller --example shop
	$(DEV_CFLAGS) cargo build --locked -p preload

# Runs the online shop on a cluster through two faults and two mode switches, and reports lost and duplicated records.
# Without ZooKeeper it skips the switches. On a terminal, the shop and its console keep running until Ctrl-C.
demo: build-demo ## Run an online shop through two faults and two mode switches
	@deploy/setup/packages default-jre-headless zookeeper || [ $(MODE) = raft ] || [ -n "$$ZOOKEEPER_HOME" ]
	@trap : INT; $(DEV)/janus demo --page --mode $(MODE); status=$$?; \
	printf '\n%s\n    %s\n    %s\n' 'The programs are built. To start your own cluster (docs/quick-start.md), run:' \
	    'export PATH="$(DEV):$$PATH"' 'janus up --detach'; exit $$status

# The quick loop, from one debug build: no JVM, cluster or root.
check: ## Lint, and run the tests that need no JVM, cluster or root
	@$(STAGES) lint-quick check-tests check-histories

check-tests: tools-check
	$(NEXTEST) --tests --profile check -E '$(SELECTED)'

check-histories: build-tests
	for mode in raft zookeeper; do \
	    $(DEV)/simulation --mode $$mode seeds --from 1001 --count 10 || exit 1; \
	done

# The tools are downloaded while the tests compile.
test: ## Run the crate tests, a history of each family and the main end-to-end tests, with the demo's build
	@deploy/setup/packages $(CLIENT_PACKAGES)
	@$(MAKE) --no-print-directory --jobs tools-clients build-tests
	@$(STAGES) main-histories main-tests

test-all: ## Run `make test`, lint and all other tests
	@$(STAGES) test test-rest

ci: ## Run `make demo` and `make test` in a clean Debian root, and then the rest of `make test-all` (root)
	.ci/run

test-rest:
	@$(STAGES) lint switch-model check-histories histories mutant-histories seeds other-tests

main-histories: build-tests
	for mode in raft zookeeper; do $(DEV)/simulation --mode $$mode play $(FAMILY_HISTORIES) || exit 1; done

mutant-histories: build-simulation
	$(SIMULATION) play tests/simulation/histories/mutants/*.txt

# The profile `main` of .config/nextest.toml selects the tests.
main-tests: UNDER_TEST = $(DEV)
main-tests: tools-clients build-tests
	$(NEXTEST) --tests --profile main -E '$(SELECTED)'

other-tests: build-test-programs build-tests tools-test
	$(NEXTEST) --tests --profile main --status-level pass --ignore-default-filter -E 'not default() & $(SELECTED)'

# Crate tests and end-to-end tests in one run, so that their waits overlap.
all-tests: build-test-programs build-tests tools-test
	$(NEXTEST) -E '$(SELECTED)'

# Real binaries and real Kafka clients.
e2e: build-test-programs build-demo tools-test ## Run the end-to-end tests; FILTER='test(kills::)' selects some
	$(BUILD_DEV) --bin janus-broker --bin janus-controller --bin simulation --test end_to_end
	$(NEXTEST) --test end_to_end -E '$(SELECTED)'

# Every history that ever failed, and a fixed range of seeds.
simulation: histories mutant-histories seeds ## Replay the simulation's histories and a fixed range of seeds

histories: build-simulation
	for mode in $(SIMULATED); do $(SIMULATION) --mode $$mode play $(HISTORIES) || exit 1; done

seeds: build-simulation
	for mode in $(SIMULATED); do $(SIMULATION) --mode $$mode seeds --count 200 --twice || exit 1; done

# Explores every interleaving of a mode switch in small clusters, and checks that the model's mutants are found.
switch-model: build-test-programs ## Run the model checker of the mode switch
	$(TESTING)/switch-model

# New seeds, full sizes and repetition: hours.
soak: ## Run new seeds and the slow tests for hours (root, Go, micromamba)
	@$(STAGES) soak-seeds soak-model switch-kills soak-tests stress doc-tests differential stream-processors adoption \
	    adoption-kraft dashboards kubernetes

# Resumes where the last run stopped, and keeps the histories that fail.
soak-seeds: build-simulation
	status=0; for mode in $(SIMULATED); do \
	    $(SIMULATION) --mode $$mode seeds --from 100000 --count $(SEEDS) --require-coverage --resume $(SOAK)/$$mode \
	        --keep $(SOAK)/$$mode-histories || status=1; \
	done; exit $$status

soak-model: build-test-programs
	$(TESTING)/switch-model --deep

# $(call if-selected,TESTS,COMMAND) runs the command if FILTER selects one of the end-to-end tests.
if-selected = tests=$$($(CARGO_NEXTEST) list $(DEV_FLAGS) --test end_to_end --run-ignored all \
    --message-format oneline -E '$(1) & $(SELECTED)') && if [ -n "$$tests" ]; then $(2); fi

soak-tests: build-test-programs build-tests tools-test
	go -C tests/clients/go/secure-client mod download
	go -C docs/examples/go mod download
	go -C tests/clients/applications/go mod download
	$(call if-selected,test(rolling_upgrade::soak_),tests/setup/release $(RELEASED) $(JANUS_RELEASED_BIN_DIR))
	$(call if-selected,test(lower_level::),tests/setup/release $(LEVEL_1) $(JANUS_LEVEL_1_BIN_DIR))
	PROPTEST_RNG_SEED=$(shell date +%s) $(NEXTEST_SOAK) --no-tests pass -E '$(SELECTED)'
	$(NEXTEST_SOAK) --no-tests pass --run-ignored only -E 'test(soak_) & $(SELECTED)'

# Finds the races that an idle machine hides.
stress: build-tests tools-test ## Run every crate test 20 times, many more at once than there are cores
	$(NEXTEST) --profile stress --stress-count 20 -E '$(SELECTED)'

doc-tests: tools
	$(DEV_CFLAGS) cargo test $(DEV_FLAGS) --doc

# Kills a server at every step of a mode switch, in both directions: 60 kills in half an hour. Resumes on the same commit.
switch-kills: build-test-programs tools-test
	$(TESTING)/janus lab run switch-kills --mode raft --resume --out $(SOAK)/switch-kills-$(JANUS_BUILD)

# 20 mode switches from each mode, at 10,000 records per second.
switches: build-test-programs tools-test
	JANUS_SWITCHES=20 $(NEXTEST_SOAK) -E 'test(switches::a_loaded)'

# Enables each mutant and reports how many seeds it takes to find; then the lab must find some in real clusters.
mutants: build-test-programs tools-test ## Check that the tests find each deliberate bug
	$(SIMULATION) mutants
	$(BUILD_TESTING) -p mutant-servers --features mutant-servers/servers --bin 'mutant-*'
	$(NEXTEST_SOAK) --run-ignored only -E 'test(lab::experiments::a_cluster_that_is_wrong) | test(soak_each_mutant)'

mistakes: mutants

# Fuzzes each parser for FUZZ_SECONDS. Resumes from FUZZ, which keeps the corpus; FUZZ_TARGETS selects targets.
FUZZ ?= $(HOME)/.cache/janus/fuzz
FUZZ_SECONDS ?= 600
fuzz: tools ## Fuzz each parser for FUZZ_SECONDS
	RUSTC_WORKSPACE_WRAPPER=$(CURDIR)/tests/fuzz/instrument CARGO_INCREMENTAL=0 \
	    $(BUILD_DEV) --features fuzz/engine --bin fuzzer
	tests/fuzz/run $(CARGO_TARGET_DIR)/debug/fuzzer $(FUZZ) $(FUZZ_SECONDS) $(FUZZ_TARGETS)

# What 1,000, 10,000 and 100,000 partitions cost in each mode, and how long they are without leaders: 20 minutes.
scale: build ## Measure up to 100,000 partitions
	@deploy/setup/packages default-jre-headless zookeeper
	$(CARGO_TARGET_DIR)/release/janus bench scale --out docs/benchmarks/scale.md

# Builds the image of deploy/docker and runs it in real containers, in both modes; as root. The stage that
# compiles takes the test programs; COMPILE=1 has it compile, which takes ten minutes and more.
containers: build-test-programs ## Test the container image and Testcontainers on Podman (root, Go)
	@deploy/setup/packages $(CONTAINER_PACKAGES)
	@tests/setup/images
	@tests/setup/testcontainers $(TESTCONTAINERS_HOME)
	tests/setup/janus-image $(if $(COMPILE),,$(TESTING))
	$(DEV_CFLAGS) cargo test $(DEV_FLAGS) --features tests/platforms/containers --test containers -- --test-threads=1

# Operates the Helm chart on a one-node Kubernetes in private namespaces, in both modes; as root, with micromamba.
KUBERNETES_HOME ?= $(HOME)/.cache/janus/kubernetes
kubernetes: build-test-programs ## Test the Helm chart (root, micromamba)
	@deploy/setup/packages debootstrap iproute2 nftables openssl procps python3-venv
	@tests/setup/python $(PYTHON_HOME)
	tests/setup/kubernetes $(KUBERNETES_HOME)
	tests/platforms/kubernetes/node $(KUBERNETES_HOME) $(PYTHON_HOME)/bin/python -u tests/platforms/kubernetes/chart.py \
	    $(KUBERNETES_HOME) $(TESTING) $(FLAGS)

# How long clients wait when something breaks: 20 faults of each kind, in each mode.
gaps: UNDER_TEST = $(CARGO_TARGET_DIR)/release
gaps: build tools-test
	JANUS_FAULTS=20 $(NEXTEST_SOAK) --run-ignored only -E 'test(gaps::)'

# Hundreds of faults of every kind in both modes, each checked: hours. Resumes from the results in CAMPAIGNS.
CAMPAIGNS ?= $(HOME)/.cache/janus/campaigns
campaigns: build tools-test ## Run hundreds of faults of every kind, for hours
	$(CARGO_TARGET_DIR)/release/janus lab run campaigns --resume --out $(CAMPAIGNS) --table docs/benchmarks/campaigns.md

# Compares Janus with Apache Kafka: about an hour on an otherwise idle machine. MODE=zookeeper compares with
# Kafka 3.9. MODE=modes compares the two modes, which differ by a few per cent and need many rounds.
bench: build tools-bench ## Compare Janus with Apache Kafka, for about an hour
	$(CARGO_TARGET_DIR)/release/janus bench run --out docs/benchmarks/$(MODE).md $(BENCH_FLAGS) \
	    --mode $(if $(filter modes,$(MODE)),zookeeper --peer raft,$(MODE)) $(if $(filter raft,$(MODE)),--peer kafka-4.4)

# Results and logs of the targets below; see docs/internals/compatibility-tests.md. FLAGS=--help lists their options.
RESULTS ?= $(HOME)/.cache/janus/compatibility
ISOLATED_PYTHON = JANUS_BIN_DIR=$(TESTING) tests/setup/isolate python3
FLINK = tests/compatibility/processors.py flink '$(FLINK_BUILD)/build/shop-job.jar:$(FLINK_BUILD)/libs/*' $(RESULTS)
STREAMS = tests/compatibility/processors.py streams '$(STREAMS_LIBS)/*' $(RESULTS)

# The own test suites of librdkafka, franz-go, Sarama and kafka-go; as root. Resumes on the same commit.
# MODE=kafka runs them against Apache Kafka.
compatibility: build-test-programs tools-compatibility ## Run the test suites of four Kafka clients (root)
	@deploy/setup/packages libzstd-dev openssl rapidjson-dev
	tests/setup/client-suites $(SUITES_HOME)
	$(ISOLATED_PYTHON) tests/compatibility/clients.py $(SUITES_HOME) $(RESULTS)/clients-$(JANUS_BUILD) --system $(MODE) $(FLAGS)

# Sends 20,000 requests to Apache Kafka and to Janus in both modes, and compares the responses; then the ACL matrix. As root.
differential: build-test-programs tools-compatibility ## Compare responses with Apache Kafka (root)
	$(BUILD_TESTING) -p differential --bin differential
	$(ISOLATED_PYTHON) tests/compatibility/differential.py $(TESTING)/differential $(RESULTS)/differential $(FLAGS)
	$(ISOLATED_PYTHON) tests/compatibility/authorization.py $(TESTING)/differential $(RESULTS)/authorization

# Takes over a secured Apache Kafka 3.9 under load, switches it to raft and back, and returns it to Kafka; as root.
adoption: build-test-programs tools-test ## Adopt a Kafka 3.9 cluster, and return it (root)
	JANUS_BIN_DIR=$(TESTING) tests/setup/isolate $(PYTHON_HOME)/bin/python -u \
	    tests/compatibility/adoption.py $(RESULTS)/adoption

adoption-kraft: build-test-programs tools-test ## Adopt Kafka 4.3 and 3.9 clusters in KRaft mode (root)
	for libs in $(KAFKA_CLIENTS_LIBS) $(KAFKA_ZOOKEEPER_HOME)/libs; do \
	    JANUS_BIN_DIR=$(TESTING) tests/setup/isolate $(PYTHON_HOME)/bin/python -u \
	        tests/compatibility/adoption_kraft.py $$libs $(RESULTS)/adoption-kraft || exit 1; \
	done

MIRRORMAKER_LIBS ?= $(HOME)/.cache/janus/mirrormaker/libs
mirrormaker: build-test-programs tools-test ## Migrate from and to Kafka with MirrorMaker (root)
	@tests/setup/jars tests/compatibility/mirrormaker/pom.xml $(MIRRORMAKER_LIBS)
	JANUS_BIN_DIR=$(TESTING) tests/setup/isolate $(PYTHON_HOME)/bin/python -u \
	    tests/compatibility/mirrormaker.py $(MIRRORMAKER_LIBS) $(RESULTS)/mirrormaker

# The package is only unpacked, because installing it would start a service.
PROMETHEUS_HOME ?= $(HOME)/.cache/janus/prometheus
$(PROMETHEUS_HOME)/usr/bin/prometheus:
	mkdir -p $(PROMETHEUS_HOME)
	cd $(PROMETHEUS_HOME) && apt-get download prometheus && dpkg -x prometheus_*.deb . && rm prometheus_*.deb

dashboards: $(PROMETHEUS_HOME)/usr/bin/prometheus build-test-programs ## Check the recording rules in Prometheus (root)
	$(ISOLATED_PYTHON) tests/compatibility/dashboards.py $< $(RESULTS)/dashboards

# Runs the Flink job on the shop's events, and compares its output with a batch computation.
flink: build-test-programs flink-job
	$(ISOLATED_PYTHON) $(FLINK) --mode $(MODE) $(FLAGS)

flink-job: tools-compatibility
	mvn -q -B -f deploy/flink package -Doutput.directory=$(FLINK_BUILD)/build

# Flink and Kafka Streams, through kills and a switch from each mode.
stream-processors: build-test-programs flink-job ## Run Flink and Kafka Streams through faults
	status=0; for mode in raft zookeeper; do \
	    $(ISOLATED_PYTHON) $(FLINK) --mode $$mode --faults || status=1; \
	    $(ISOLATED_PYTHON) $(STREAMS) --mode $$mode --faults || status=1; \
	done; exit $$status

# Read-only checks; `make fix` is the twin that changes files.
lint: lint-quick lint-clients lint-javascript lint-workflows ## Run all linters

lint-workflows:
	tests/lint/lint-workflows $(LINTERS_HOME)

# Other builds of Node.js include npm, and conflict with Debian's package of it.
lint-javascript:
	@command -v npm >/dev/null || deploy/setup/packages nodejs npm
	tests/lint/lint-sources javascript $(LINTERS_HOME)

# The Go and Java programs.
lint-clients: tools-java
	tests/lint/lint-sources go
	tests/lint/lint-sources java '$(KAFKA_CLIENTS_LIBS)/*:$(STREAMS_LIBS)/*:$(FLINK_BUILD)/libs/*'

lint-quick: tools-check
	cargo fmt --all -- --check
	$(DEV_CFLAGS) cargo clippy $(DEV_FLAGS) --all-targets --features mutant-servers/servers,fuzz/fuzzer -- -D warnings
	$(CARGO_DENY) check licenses bans sources
	tests/lint/lint-scripts
	tests/lint/lint-sources python $(LINTERS_HOME)

audit: tools-check ## Check the dependencies for security advisories (network)
	$(CARGO_DENY) check advisories

shell: tools ## Start a shell in which cargo uses the same build as make
	@env -u MAKEFLAGS -u JANUS_BUILD $(if $(filter file,$(origin CARGO_TARGET_DIR)),-u CARGO_TARGET_DIR) "$${SHELL:-sh}"

fix: ## Format the code
	cargo fmt --all

# See docs/internals/releasing.md.
PACKAGES ?= target/packages
HOST_ARCHITECTURE = $(shell dpkg --print-architecture)
ARCHITECTURES ?= $(sort $(HOST_ARCHITECTURE) arm64)
PROGRAMS = $(CARGO_TARGET_DIR)/programs
package: tools ## Build tarballs and Debian packages for ARCHITECTURES in PACKAGES
	@deploy/setup/packages binutils dpkg
	for architecture in $(sort $(HOST_ARCHITECTURE) $(ARCHITECTURES)); do \
	    deploy/packages/compile $$architecture $(PROGRAMS)/$$architecture && \
	    deploy/packages/build $$architecture $(PROGRAMS)/$$architecture $(PROGRAMS)/$(HOST_ARCHITECTURE)/janus \
	        $(PACKAGES) || exit 1; \
	done

# The Debian releases that the packages are tried on: 12 and 13.
SUITES ?= bookworm trixie
VERSION = $(shell sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
package-test: package ## Try them on Debian 12 and 13, and arm64 under QEMU (root)
	@deploy/setup/packages debootstrap iproute2
	for suite in $(SUITES); do \
	    tests/platforms/debian/try-packages $$suite $(PACKAGES)/janus-$(VERSION)-linux-$(shell uname -m).tar.gz \
	        $(PACKAGES)/janus-streaming_$(VERSION)_$(HOST_ARCHITECTURE).deb || exit 1; \
	done
	$(if $(filter-out $(HOST_ARCHITECTURE),$(ARCHITECTURES)),tests/platforms/debian/try-arm64 $(PACKAGES)/janus-$(VERSION)-linux-aarch64.tar.gz)

# `bundled` compiles RocksDB, which takes longer than the other two together.
WAYS ?= demo install bundled
source-test: ## Build from source in a clean Debian 13 root (root)
	@deploy/setup/packages debootstrap git iproute2
	$(MAKE) package ARCHITECTURES=$(HOST_ARCHITECTURE)
	tests/platforms/debian/try-source $(lastword $(SUITES)) $(PACKAGES)/janus-$(VERSION)-linux-$(shell uname -m).tar.gz $(WAYS)

# The programs contain these libraries, so a release first upgrades them.
LINKED_PACKAGES = libbz2-dev liblz4-dev librocksdb-dev libsnappy-dev libssl-dev libstdc++-12-dev libzstd-dev zlib1g-dev
# With TAG, also checks that the files name the same version.
release: ## Audit, build and test the files of a release (root, network)
	mkdir -p $(PACKAGES)
	deploy/packages/release-notes $(VERSION) "$$TAG" >$(PACKAGES)/NOTES.md
	apt-get update -qq --error-on=any
	DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends $(LINKED_PACKAGES)
	$(MAKE) audit package-test
	cd $(PACKAGES) && sha256sum janus-$(VERSION)-linux-* janus-streaming_$(VERSION)_* >SHA256SUMS

# Uploads the files of `make release` to a draft on GitHub, which a maintainer then publishes.
release-draft:
	gh release create v$(VERSION) --draft --verify-tag --title 'Janus $(VERSION)' --notes-file $(PACKAGES)/NOTES.md \
	    $(PACKAGES)/SHA256SUMS $(PACKAGES)/janus-$(VERSION)-linux-* $(PACKAGES)/janus-streaming_$(VERSION)_*

ENGINE ?= docker
image: ## Build the container image with ENGINE, and save it in PACKAGES
	$(ENGINE) build --file deploy/docker/Dockerfile --build-arg JANUS_BUILD=$(JANUS_BUILD) --tag janus:$(VERSION) .
	mkdir -p $(PACKAGES)
	$(ENGINE) save --output $(PACKAGES)/janus-$(VERSION)-image.tar janus:$(VERSION)

install: build ## Install the fully optimized programs in PREFIX
	install -d $(PREFIX)/bin
	install -m 755 $(addprefix $(CARGO_TARGET_DIR)/release/,janus janus-broker janus-controller) $(PREFIX)/bin
	install -d $(PREFIX)/lib
	install -m 644 $(CARGO_TARGET_DIR)/release/libdisk_faults.so $(PREFIX)/lib

own-build:
	@deploy/setup/clone

tools: own-build
	@deploy/setup/packages $(BUILD_PACKAGES)
	@deploy/setup/rust

tools-nextest: tools
	@deploy/setup/packages python3-venv
	@tests/setup/cargo-tool $(TOOLS_HOME) cargo-nextest 0.9.132

tools-check: tools-nextest
	@deploy/setup/packages python3-venv shellcheck
	@tests/setup/cargo-tool $(TOOLS_HOME) cargo-deny 0.19.0

tools-java:
	@deploy/setup/packages maven default-jdk-headless
	@tests/setup/kafka 4.3.0 $(KAFKA_HOME)
	@tests/setup/jars deploy/flink/pom.xml $(FLINK_BUILD)/libs
	@tests/setup/jars tests/compatibility/streams/pom.xml $(STREAMS_LIBS)

tools-compatibility: tools-java
	@deploy/setup/packages iproute2 kcat python3 zookeeper

# All that `make test` needs. Kafka 3.9 has a ZooKeeper with TLS.
tools-clients: tools-nextest
	@deploy/setup/packages $(CLIENT_PACKAGES)
	@tests/setup/kafka 4.3.0 $(KAFKA_HOME)
	@tests/setup/kafka 3.9.1 $(KAFKA_ZOOKEEPER_HOME)
	@tests/setup/python $(PYTHON_HOME)

tools-test: tools-clients
	@deploy/setup/packages $(TEST_PACKAGES)

tools-bench: tools-test
	@tests/setup/kafka 4.4.0 $(KAFKA_BENCH_HOME)
