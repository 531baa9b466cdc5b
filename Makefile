# Two commands do it all on a fresh Debian machine: `make demo` and `make test`. `make help` lists the `##` lines.

# Clones share the intermediate files, so that dependencies are compiled once. Each has its own programs, and its own
# build of the workspace: see .cargo/rustc-wrapper.
export CARGO_BUILD_BUILD_DIR := $(or $(CARGO_BUILD_BUILD_DIR),$(CARGO_TARGET_DIR),$(HOME)/.cache/janus/target)
export CARGO_TARGET_DIR ?= $(CURDIR)/target
# Without this, clones would still share a dynamic library, whose name cargo does not hash.
export __CARGO_DEFAULT_LIB_METADATA = janus
# The commit that the programs report as their build.
export JANUS_BUILD ?= $(shell git rev-parse --short HEAD 2>/dev/null)
CACHE = $(HOME)/.cache/janus
PREFIX ?= /usr/local
MODE ?= raft

# The dev profile, for the demo, clippy and `make test`: docs/internals/decisions/046-build-profiles.md.
# Always the whole workspace: a selection of packages changes features, and compiles dependencies again.
DEV_CFLAGS = CFLAGS='-g0 -O0'
DEV_FLAGS = --locked --workspace --no-default-features
BUILD_DEV = $(DEV_CFLAGS) cargo build $(DEV_FLAGS)
DEV = $(CARGO_TARGET_DIR)/debug
# Runs every stage, even if an earlier one fails.
STAGES = $(MAKE) --no-print-directory --keep-going -j1

##@ Use

# The three programs, the helpers of the container image, and the library with which the lab injects disk faults.
build: tools ## Build the fully optimized programs
	cargo build --locked --release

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

install: build ## Install the fully optimized programs in PREFIX
	install -d $(PREFIX)/bin
	install -m 755 $(addprefix $(CARGO_TARGET_DIR)/release/,janus janus-broker janus-controller) $(PREFIX)/bin
	install -d $(PREFIX)/lib
	install -m 644 $(CARGO_TARGET_DIR)/release/libdisk_faults.so $(PREFIX)/lib

help: ## List these targets
	@sed -n 's/^##@ \(.*\)/\n\1/p; s/^\([a-z0-9-]*\):.*## /  \1\t/p' $(MAKEFILE_LIST) | expand -t 22

##@ Develop

# The quick loop, from one debug build: no JVM, cluster or root.
check: ## Lint, and run the tests that need no JVM, cluster or root
	@$(STAGES) lint-quick check-tests check-histories

# The tools are downloaded while the tests compile.
test: ## Run the crate tests, a history of each family and the main end-to-end tests, with the demo's build
	@deploy/setup/packages $(CLIENT_PACKAGES)
	@$(MAKE) --no-print-directory --jobs tools-clients build-tests
	@$(STAGES) main-histories main-tests

test-all: ## Run `make test`, lint, the simulation and all other tests that are not slow
	@$(STAGES) test test-rest simulation e2e lifetime-scripts

ci: ## Run `make demo` and `make test` in a clean Debian root, and then lint and the quicker tests (root)
	.ci/run

# Read-only checks; `make fix` is the twin that changes files.
lint: lint-quick lint-comments doc-tests lint-clients lint-javascript lint-workflows ## Run all linters

fix: ## Format the code
	cargo fmt --all

shell: tools ## Start a shell in which cargo uses the same build as make
	@env -u MAKEFLAGS -u JANUS_BUILD $(if $(filter file,$(origin CARGO_TARGET_DIR)),-u CARGO_TARGET_DIR) "$${SHELL:-sh}"

include tests/tests.mk tests/setup/tools.mk tests/lint/lint.mk tests/release/release.mk tests/measurements.mk \
    deploy/deploy.mk

# No target is a file.
.PHONY: $(shell sed -n 's/^\([a-z][a-z0-9-]*\):.*/\1/p' $(MAKEFILE_LIST))
