# Installs the programs and libraries that tests and linters use.

TOOLS_HOME ?= $(HOME)/.cache/janus/tools
# tests/setup/runtime links programs there.
export PATH := $(TOOLS_HOME)/bin:$(PATH)
export NODE_USE_SYSTEM_CA ?= 1
KAFKA_HOME ?= $(HOME)/.cache/janus/kafka-4.3.0
export KAFKA_CLIENTS_LIBS ?= $(KAFKA_HOME)/libs
# The last version with ZooKeeper.
export KAFKA_ZOOKEEPER_HOME ?= $(HOME)/.cache/janus/kafka-3.9.1
# The reference for the protocol, settings, adoption and benchmarks.
export KAFKA_BENCH_HOME ?= $(HOME)/.cache/janus/kafka-4.4.0
PYTHON_HOME ?= $(HOME)/.cache/janus/python
export FRAMEWORKS_HOME ?= $(HOME)/.cache/janus/frameworks
export JANUS_APPLICATIONS ?= $(HOME)/.cache/janus/applications
FLINK_BUILD ?= $(HOME)/.cache/janus/flink
export STREAMS_LIBS ?= $(HOME)/.cache/janus/streams/libs
export MIRRORMAKER_LIBS ?= $(CACHE)/mirrormaker/libs
export TESTCONTAINERS_HOME ?= $(CACHE)/testcontainers
SUITES_HOME ?= $(CACHE)/client-suites
PROMETHEUS = $(CACHE)/prometheus/usr/bin
# The commit of the latest release, from which the rolling upgrade starts, and whose servers the latest level locks out.
RELEASED = 7907d664
export JANUS_RELEASED_BIN_DIR ?= $(CACHE)/release-$(RELEASED)
CLIENT_PACKAGES = git kcat default-jre-headless maven openssl python3-venv zookeeper iproute2 procps
TEST_PACKAGES = chromium chromium-driver chromium-headless-shell e2fsprogs systemd \
    krb5-admin-server krb5-kdc krb5-user libsasl2-modules-gssapi-mit

tools-python:
	@deploy/setup/packages python3-venv
	@tests/setup/runtime $(TOOLS_HOME) python

# Maven's package brings the system's certificate authorities for Java.
tools-jdk: tools-nextest
	@deploy/setup/packages maven
	@tests/setup/runtime $(TOOLS_HOME) java

tools-node: tools-python
	@tests/setup/runtime $(TOOLS_HOME) node

tools-nextest: tools tools-python
	@tests/setup/cargo-tool $(TOOLS_HOME) cargo-nextest 0.9.132

tools-check: tools-nextest
	@deploy/setup/packages git shellcheck
	@tests/setup/cargo-tool $(TOOLS_HOME) cargo-deny 0.19.0
	@tests/setup/cargo-tool $(TOOLS_HOME) cargo-machete 0.9.1

tools-java: tools-jdk
	@tests/setup/kafka 4.3.0 $(KAFKA_HOME)
	@tests/setup/kafka 4.4.0 $(KAFKA_BENCH_HOME)
	@tests/setup/jars deploy/flink/pom.xml $(FLINK_BUILD)/libs
	@tests/setup/jars tests/compatibility/streams/pom.xml $(STREAMS_LIBS)

tools-compatibility: tools-java tools-clients

tools-suites: tools-compatibility
	@deploy/setup/packages libzstd-dev rapidjson-dev
	tests/setup/client-suites $(SUITES_HOME)

# All that `make test` needs. Kafka 3.9 has a ZooKeeper with TLS.
tools-clients: tools-jdk
	@deploy/setup/packages $(CLIENT_PACKAGES)
	@tests/setup/kafka 4.3.0 $(KAFKA_HOME)
	@tests/setup/kafka 4.4.0 $(KAFKA_BENCH_HOME)
	@tests/setup/kafka 3.9.1 $(KAFKA_ZOOKEEPER_HOME)
	@tests/setup/python $(PYTHON_HOME)

tools-test: tools-clients ## Install all that the end-to-end tests need
	@deploy/setup/packages $(TEST_PACKAGES)

tools-s3: tools-python
	@deploy/setup/packages curl openssl
	@TOOLS_HOME=$(TOOLS_HOME) tests/setup/seaweedfs --install

tools-applications: tools-clients tools-node
	@tests/setup/applications $(JANUS_APPLICATIONS) $(KAFKA_CLIENTS_LIBS)

tools-frameworks: tools-java
	@tests/setup/frameworks $(FRAMEWORKS_HOME)

tools-mirrormaker: tools-test
	@tests/setup/jars tests/compatibility/mirrormaker/pom.xml $(MIRRORMAKER_LIBS)

# The Debian root of the machines with systemd.
tools-machines: tools-clients
	@deploy/setup/packages binutils debootstrap openssh-client libbz2-dev liblz4-dev libsnappy-dev libzstd-dev
	$(PYTHON_HARNESS) $(PYTHON_HOME)/bin/python -B tests/scenarios/deployment/manual.py $(OUT) --prepare

tools-containers: tools-jdk
	@deploy/setup/packages containernetworking-plugins debootstrap golang-github-containernetworking-plugin-dnsname \
	    kcat maven podman podman-compose runc
	@tests/setup/images
	@tests/setup/testcontainers $(TESTCONTAINERS_HOME)

# The package is only unpacked, because installing it would start a service. Some Debian releases have promtool in the
# package of Prometheus.
$(PROMETHEUS)/%:
	mkdir -p $(CACHE)/prometheus
	cd $(CACHE)/prometheus && { apt-get download $* || apt-get download prometheus; } && dpkg -x ./*.deb . && rm ./*.deb

previous-release: tools
	tests/setup/release $(RELEASED) $(JANUS_RELEASED_BIN_DIR)
