# The stages of `make lint`.

LINTERS_HOME ?= $(HOME)/.cache/janus/linters
CARGO_DENY = $(TOOLS_HOME)/cargo-deny/bin/cargo-deny --locked --workspace

# Clippy's results are not kept apart by clone. It checks again when its arguments change, so they name the clone.
lint-quick: tools-check
	cargo fmt --all -- --check
	$(DEV_CFLAGS) cargo clippy $(DEV_FLAGS) --all-targets --features mutant-servers/servers,fuzz/fuzzer,tests/containers \
	    -- -D warnings --remap-path-prefix=$(CURDIR)=.
	$(TOOLS_HOME)/cargo-machete/bin/cargo-machete
	$(CARGO_DENY) check licenses bans sources
	tests/lint/lint-scripts
	tests/lint/lint-sources python $(LINTERS_HOME)

# The Go and Java programs.
lint-clients: tools-java
	tests/lint/lint-sources go
	tests/lint/lint-sources java '$(KAFKA_CLIENTS_LIBS)/*:$(STREAMS_LIBS)/*:$(FLINK_BUILD)/libs/*'

# Other builds of Node.js include npm, and conflict with Debian's package of it.
lint-javascript:
	@command -v npm >/dev/null || deploy/setup/packages nodejs npm
	tests/lint/lint-sources javascript $(LINTERS_HOME)

lint-workflows:
	tests/lint/lint-workflows $(LINTERS_HOME)

audit: tools-check ## Check the dependencies for security advisories (network)
	$(CARGO_DENY) check advisories
