# What a build needs, and the files of a release.

BUILD_PACKAGES = gcc g++ make pkg-config libclang-dev librocksdb-dev libssl-dev zlib1g-dev
VERSION = $(shell sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)

own-build:
	@deploy/setup/clone

tools: own-build
	@deploy/setup/packages $(BUILD_PACKAGES)
	@deploy/setup/rust

##@ Release

PACKAGES ?= target/packages
HOST_ARCHITECTURE = $(shell dpkg --print-architecture)
ARCHITECTURES ?= $(sort $(HOST_ARCHITECTURE) arm64)
PROGRAMS = $(CARGO_TARGET_DIR)/programs
TARBALL = $(PACKAGES)/janus-$(VERSION)-linux-$(shell uname -m).tar.gz
DEBIAN_PACKAGE = $(PACKAGES)/janus-streaming_$(VERSION)_$(HOST_ARCHITECTURE).deb
# With this, the checks of one build share its packages.
PACKAGED = $(PACKAGES)/.built-$(JANUS_BUILD)
$(PACKAGED):
	$(MAKE) package

package: tools ## Build tarballs and Debian packages for ARCHITECTURES in PACKAGES
	@deploy/setup/packages binutils dpkg
	for architecture in $(sort $(HOST_ARCHITECTURE) $(ARCHITECTURES)); do \
	    deploy/packages/compile $$architecture $(PROGRAMS)/$$architecture && \
	    deploy/packages/build $$architecture $(PROGRAMS)/$$architecture $(PROGRAMS)/$(HOST_ARCHITECTURE)/janus \
	        $(PACKAGES) || exit 1; \
	done
	rm -f $(PACKAGES)/.built-* && touch $(PACKAGED)

ENGINE ?= docker
image: ## Build the container image with ENGINE, and save it in PACKAGES
	$(ENGINE) build --file deploy/docker/Dockerfile --build-arg JANUS_BUILD=$(JANUS_BUILD) --tag janus:$(VERSION) .
	mkdir -p $(PACKAGES)
	$(ENGINE) save --output $(PACKAGES)/janus-$(VERSION)-image.tar janus:$(VERSION)

# The programs contain these libraries, so a release first upgrades them.
LINKED_PACKAGES = libbz2-dev liblz4-dev librocksdb-dev libsnappy-dev libssl-dev libstdc++-12-dev libzstd-dev zlib1g-dev
# With TAG, also checks that the files name the same version.
release: ## Audit, build and test the files of a release (root, network)
	mkdir -p $(PACKAGES)
	deploy/packages/release-notes $(VERSION) "$$TAG" >$(PACKAGES)/NOTES.md
	apt-get update -qq --error-on=any
	DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends $(LINKED_PACKAGES)
	$(MAKE) audit package
	$(MAKE) run NAME=packages
	cd $(PACKAGES) && sha256sum janus-$(VERSION)-linux-* janus-streaming_$(VERSION)_* >SHA256SUMS

# Uploads the files of `make release` to a draft on GitHub, which a maintainer then publishes.
release-draft: ## Upload them to a draft release
	gh release create v$(VERSION) --draft --verify-tag --title 'Janus $(VERSION)' --notes-file $(PACKAGES)/NOTES.md \
	    $(PACKAGES)/SHA256SUMS $(PACKAGES)/janus-$(VERSION)-linux-* $(PACKAGES)/janus-streaming_$(VERSION)_*
