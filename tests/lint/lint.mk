# The stages of `make lint`.

LINTERS_HOME ?= $(HOME)/.cache/janus/linters
CARGO_DENY = $(TOOLS_HOME)/cargo-deny/bin/cargo-deny --locked --workspace
LINT_FLAGS = $(DEV_FLAGS) --features mutant-servers/servers,fuzz/fuzzer,tests/containers
# Clippy's results are not kept apart by clone. It checks again when its arguments change, so they name the clone.
CLIPPY_FLAGS = -D warnings --remap-path-prefix=$(CURDIR)=.
# The variables that `cargo clippy` sets. With them, another cargo command reuses the crates that clippy has checked.
AS_CLIPPY = RUSTC_WORKSPACE_WRAPPER="$$(rustc --print sysroot)/bin/clippy-driver" \
    CLIPPY_ARGS="$$(printf %s__CLIPPY_HACKERY__ $(CLIPPY_FLAGS))"

lint-quick: tools-check
	cargo fmt --all -- --check
	$(DEV_CFLAGS) cargo clippy $(LINT_FLAGS) --all-targets -- $(CLIPPY_FLAGS)
	$(TOOLS_HOME)/cargo-machete/bin/cargo-machete
	$(CARGO_DENY) check licenses bans sources
	tests/lint/lint-scripts
	tests/lint/lint-sources python $(LINTERS_HOME)

# The links and the markup of doc comments. With the examples, the dependencies have the features that they have for
# clippy. `--quiet` hides that a program and its library have the same page.
lint-comments: tools
	$(DEV_CFLAGS) $(AS_CLIPPY) RUSTDOC=$(CURDIR)/tests/lint/rustdoc RUSTDOCFLAGS='-D warnings' \
	    cargo doc $(LINT_FLAGS) --lib --bins --examples --no-deps --document-private-items --keep-going --quiet

# The examples in doc comments, with the libraries of `make test`.
doc-tests: tools
	$(DEV_CFLAGS) cargo test $(DEV_FLAGS) --doc --no-fail-fast

# The Go and Java programs.
lint-clients: tools-java
	tests/lint/lint-sources go
	tests/lint/lint-sources java '$(KAFKA_CLIENTS_LIBS)/*:$(STREAMS_LIBS)/*:$(FLINK_BUILD)/libs/*'

lint-javascript: tools-node
	tests/lint/lint-sources javascript $(LINTERS_HOME)

lint-workflows:
	tests/lint/lint-workflows $(LINTERS_HOME)

audit: tools-check ## Check the dependencies for security advisories (network)
	$(CARGO_DENY) check advisories
