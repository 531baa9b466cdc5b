# Benchmarks, which need the fully optimized programs and an idle machine. Only `bench-pages` changes
# the manual; the others write their reports into the target directory.

ifeq ($(MODE),modes)
BENCH_FLAGS ?= --turns 21 throughput records requests
endif

##@ Measure

# Compares Janus with Apache Kafka: about an hour on an otherwise idle machine. MODE=zookeeper compares with
# Kafka 3.9. MODE=modes compares the two modes, which differ by a few per cent and need many rounds.
bench: build tools-test ## Compare Janus with Apache Kafka, for about an hour
	$(CARGO_TARGET_DIR)/release/janus bench run --out $(CARGO_TARGET_DIR)/bench-$(MODE).md $(BENCH_FLAGS) \
	    --mode $(if $(filter modes,$(MODE)),zookeeper --peer raft,$(MODE)) $(if $(filter raft,$(MODE)),--peer kafka-4.4)

# Keeps the programs and each part's result in BENCH_RESULTS, and so continues after an interruption. Delete that
# directory to measure another build. FLAGS='--only replay' measures one part.
BENCH_RESULTS ?= $(HOME)/.cache/janus/benchmarks
BENCH_PAGES ?= docs/benchmarks
bench-pages: $(if $(wildcard $(BENCH_RESULTS)/programs),,build) tools-test tools-mirrormaker tools-s3 ## Write all benchmark pages from one build, for hours
	@deploy/setup/packages git kcat valgrind
	python3 tests/benchmarks/publish.py $(CARGO_TARGET_DIR)/release $(BENCH_RESULTS) $(BENCH_PAGES) $(FLAGS)

# What 1,000, 10,000 and 100,000 partitions cost in each mode, and how long they are without leaders: 20 minutes.
scale: build ## Measure up to 100,000 partitions
	@deploy/setup/packages default-jre-headless zookeeper
	$(CARGO_TARGET_DIR)/release/janus bench scale --out $(CARGO_TARGET_DIR)/scale.md

# About ten minutes, on a busy machine too. FLAGS='--only failover' selects some.
counts: build tools-clients ## Count the servers' instructions, system calls and wake-ups
	@deploy/setup/packages strace valgrind
	tests/setup/isolate $(PYTHON_HOME)/bin/python -B tests/benchmarks/counts.py $(CARGO_TARGET_DIR)/release \
	    $(CARGO_TARGET_DIR)/profiles $(FLAGS)

# Outages, rates and the lab's explanations. JANUS_FAULTS=20 gives the outages more samples.
timings: UNDER_TEST = $(CARGO_TARGET_DIR)/release
timings: build build-tests tools-test ## Run the tests that measure time, one by one; FILTER selects some
	$(NEXTEST) --tests --profile timed --run-ignored only -E '$(SELECTED) & $(TIMED)'
	$(if $(filter all(),$(FILTER)),$(ISOLATED_PYTHON) tests/scenarios/stores/compare.py sequences $(OUT))
