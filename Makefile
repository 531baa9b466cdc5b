# Two commands do it all on a fresh Debian 12 machine: `make demo` and `make test`.

# Outside the clone, so that another clone does not compile everything again.
export CARGO_TARGET_DIR ?= $(HOME)/.cache/janus/target
KAFKA_HOME ?= $(HOME)/.cache/janus/kafka-4.3.0
export KAFKA_CLIENTS_LIBS ?= $(KAFKA_HOME)/libs
# The last version with ZooKeeper.
export KAFKA_ZOOKEEPER_HOME ?= $(HOME)/.cache/janus/kafka-3.9.1
PYTHON_HOME ?= $(HOME)/.cache/janus/python
PREFIX ?= /usr/local
MODE ?= raft
ifeq ($(MODE),modes)
BENCH_FLAGS ?= --turns 21 throughput records requests
endif

# Most end-to-end tests wait most of the time, and run two at once. These measure, or want the machine for themselves;
# the clusters of earlier versions have ports that cannot be chosen.
ALONE = bench:: gaps:: hostile:: lab:: load:: upgrades::
END_TO_END = JANUS_BIN_DIR=$(CARGO_TARGET_DIR)/release JANUS_PYTHON=$(PYTHON_HOME)/bin/python

SIMULATION = $(CARGO_TARGET_DIR)/release/simulation
# Where `make soak` remembers how far it came, and keeps the histories that failed.
SOAK ?= $(HOME)/.cache/janus/soak
SEEDS ?= 10000
# How the controllers of simulated clusters agree.
SIMULATED = memory raft zookeeper

BUILD_PACKAGES = gcc g++ make cmake pkg-config libclang-dev librocksdb-dev zlib1g-dev
CONTAINER_PACKAGES = containernetworking-plugins debootstrap golang-github-containernetworking-plugin-dnsname \
    kcat podman podman-compose runc
TEST_PACKAGES = chromium chromium-driver kcat openjdk-17-jre-headless maven python3-venv zookeeper iproute2 procps systemd

.PHONY: build build-test-programs demo test lint fix install simulation switch-model switch-kills switches soak mistakes e2e gaps campaigns scale tools tools-test bench clean-demo containers

# Builds the three binaries in release, what the image of deploy/docker has beside them, and the library by which
# `janus lab` lets disks fail.
build: tools
	cargo build --release -p janus -p janus-broker -p janus-controller -p container -p disk-faults

# What only tests run. Cargo is called once for all: each call with other features compiles most of it again.
build-test-programs: tools
	cargo build --release -p simulation -p mutant-servers -p switch-model

# A cluster, the online shop on it, two faults and two switches of the mode; prints what was lost and duplicated.
# Without ZooKeeper the mode stays as it is. The page whose address it prints first shows it all; on a terminal both
# go on after the verdict, until Ctrl-C.
demo: build
	@tests/setup/packages openjdk-17-jre-headless zookeeper || [ $(MODE) = raft ]
	$(CARGO_TARGET_DIR)/release/janus demo --page --mode $(MODE)

# Everything that has to hold: lint, unit and property tests, end-to-end tests with real clients.
test: build tools-test lint
	cargo test --workspace --exclude tests
	$(MAKE) switch-model
	$(MAKE) simulation
	$(MAKE) e2e

# Histories of a simulated cluster: every one that ever failed, and the same seeds each time.
simulation: build-test-programs
	for mode in $(SIMULATED); do \
	    $(SIMULATION) --mode $$mode play tests/simulation/histories/*.txt && \
	    $(SIMULATION) --mode $$mode seeds --count 200 --twice || exit 1; \
	done

# The live switch of the mode in every order of its steps, in small worlds; and with one rule less, which must show.
switch-model: build-test-programs
	$(CARGO_TARGET_DIR)/release/switch-model

# New histories, from where the last run stopped. Prints and keeps those that fail. And larger worlds of the switch,
# and the page of a cluster with very much to show.
soak: build-test-programs
	for mode in $(SIMULATED); do \
	    $(SIMULATION) --mode $$mode seeds --from 100000 --count $(SEEDS) --resume $(SOAK)/$$mode --keep $(SOAK)/$$mode-histories; \
	done
	$(CARGO_TARGET_DIR)/release/switch-model --deep
	$(MAKE) switch-kills
	$(END_TO_END) cargo test -p tests --test end_to_end -- --ignored --test-threads=1 console_scale::a_

# Something dies at every step of a live switch of the mode, on the way to either mode: 60 kills in half an hour. Goes on
# where it was cut off; another commit begins anew. The reports lie in $(SOAK).
switch-kills: build tools-test
	$(CARGO_TARGET_DIR)/release/janus lab run switch-kills --mode raft --resume \
	    --out $(SOAK)/switch-kills-$$(git rev-parse --short HEAD)

# 20 switches of the mode there and back, from each mode, with 10,000 records a second.
switches: build tools-test
	JANUS_SWITCHES=20 JANUS_BIN_DIR=$(CARGO_TARGET_DIR)/release \
	    cargo test -p tests --test end_to_end switches::a_loaded -- --test-threads=1

# Makes each known mistake on purpose, and says after how many histories it was found; then `janus lab` has to find some
# of them in real clusters.
mistakes: build build-test-programs tools-test
	$(SIMULATION) mistakes
	$(END_TO_END) cargo test -p tests --test end_to_end -- --ignored lab::a_cluster_that_is_wrong

# Starts the real binaries and real Kafka clients.
e2e: build build-test-programs tools-test
	$(END_TO_END) cargo test -p tests -- --test-threads=2 $(ALONE:%=--skip %)
	$(END_TO_END) cargo test -p tests --test end_to_end -- --test-threads=1 $(ALONE)

# What 1,000, 10,000 and 100,000 partitions cost in each mode, and how long they are without leaders: 20 minutes.
scale: build
	@tests/setup/packages openjdk-17-jre-headless zookeeper
	$(CARGO_TARGET_DIR)/release/janus bench scale --out docs/benchmarks/scale.md

# Builds the image of deploy/docker and runs it in real containers, in both modes; as root. The stage that
# compiles takes the binaries of `make build`; COMPILE=1 has it compile, which takes ten minutes and more.
containers: build
	@tests/setup/packages $(CONTAINER_PACKAGES)
	@tests/setup/images
	tests/setup/janus-image $(if $(COMPILE),,$(CARGO_TARGET_DIR)/release)
	cargo test -p tests --features containers --test containers -- --test-threads=1

# How long clients wait when something breaks: 20 faults of each kind, in each mode.
gaps: build tools-test
	JANUS_FAULTS=20 JANUS_BIN_DIR=$(CARGO_TARGET_DIR)/release \
	    cargo test -p tests --test end_to_end gaps:: -- --test-threads=1

# Hundreds of faults of every kind in both modes, each followed by a judgement: hours. Goes on where it was cut off;
# CAMPAIGNS is where results are kept one by one.
CAMPAIGNS ?= $(HOME)/.cache/janus/campaigns
campaigns: build tools-test
	$(CARGO_TARGET_DIR)/release/janus lab run campaigns --resume --out $(CAMPAIGNS) --table docs/benchmarks/campaigns.md

# Janus beside Apache Kafka on this machine: about 40 minutes, and it wants the machine for itself. The
# table goes to docs/benchmarks/. MODE=zookeeper: beside Kafka 3.9. MODE=modes: one mode beside the other,
# which is a matter of a few per cent and takes many turns.
bench: build tools-test
	$(CARGO_TARGET_DIR)/release/janus bench run --out docs/benchmarks/$(MODE).md $(BENCH_FLAGS) \
	    --mode $(if $(filter modes,$(MODE)),zookeeper --peer raft,$(MODE))

# Read-only checks; `make fix` is the twin that changes files.
lint:
	cargo fmt --all -- --check
	cargo clippy --workspace --all-targets -- -D warnings

fix:
	cargo fmt --all

install: build
	install -d $(PREFIX)/bin
	install -m 755 $(addprefix $(CARGO_TARGET_DIR)/release/,janus janus-broker janus-controller) $(PREFIX)/bin
	install -d $(PREFIX)/lib
	install -m 644 $(CARGO_TARGET_DIR)/release/libdisk_faults.so $(PREFIX)/lib

tools:
	@tests/setup/packages $(BUILD_PACKAGES)
	@tests/setup/rust

tools-test:
	@tests/setup/packages $(TEST_PACKAGES)
	@tests/setup/kafka 4.3.0 $(KAFKA_HOME)
	@tests/setup/kafka 3.9.1 $(KAFKA_ZOOKEEPER_HOME)
	@tests/setup/python $(PYTHON_HOME)
