# Tests of the container image, the Helm chart and the packages.

export TESTCONTAINERS_HOME ?= $(HOME)/.cache/janus/testcontainers
CONTAINER_PACKAGES = containernetworking-plugins debootstrap golang-github-containernetworking-plugin-dnsname \
    kcat maven podman podman-compose runc

##@ Test other platforms

# Builds the image of deploy/docker and runs it in real containers, in both modes; as root. The stage that
# compiles takes the test programs; COMPILE=1 has it compile, which takes ten minutes and more.
containers: build-test-programs tools-jdk ## Test the container image and Testcontainers on Podman (root, Go)
	@deploy/setup/packages $(CONTAINER_PACKAGES)
	@tests/setup/images
	@tests/setup/testcontainers $(TESTCONTAINERS_HOME)
	tests/setup/janus-image $(if $(COMPILE),,$(TESTING))
	$(DEV_CFLAGS) cargo test $(DEV_FLAGS) --features tests/containers --test containers -- --test-threads=1

# Operates the Helm chart on a one-node Kubernetes in private namespaces, in both modes; as root, with micromamba.
KUBERNETES_HOME ?= $(HOME)/.cache/janus/kubernetes
kubernetes: build-test-programs tools-python ## Test the Helm chart (root, micromamba)
	@deploy/setup/packages debootstrap iproute2 nftables openssl procps
	@tests/setup/python $(PYTHON_HOME)
	tests/setup/kubernetes $(KUBERNETES_HOME)
	$(PYTHON_HARNESS) tests/platforms/kubernetes/node $(KUBERNETES_HOME) $(PYTHON_HOME)/bin/python -u \
	    tests/platforms/kubernetes/chart.py $(KUBERNETES_HOME) $(TESTING) $(FLAGS)

# The Debian releases that the packages are tried on: 12 and 13.
SUITES ?= bookworm trixie
package-test: package ## Try the packages on Debian 12 and 13, and arm64 under QEMU (root)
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
