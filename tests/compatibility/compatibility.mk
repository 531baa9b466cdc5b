# Comparisons with Apache Kafka, and tests with the programs around it.

SUITES_HOME ?= $(HOME)/.cache/janus/client-suites
# Results and logs of the targets below; see tests/compatibility/README.md. FLAGS=--help lists their options.
RESULTS ?= $(HOME)/.cache/janus/compatibility
ISOLATED = JANUS_BIN_DIR=$(TESTING) $(PYTHON_HARNESS) tests/setup/isolate
ISOLATED_PYTHON = $(ISOLATED) python3
FLINK = tests/compatibility/processors.py flink '$(FLINK_BUILD)/build/shop-job.jar:$(FLINK_BUILD)/libs/*' $(RESULTS)
STREAMS = tests/compatibility/processors.py streams '$(STREAMS_LIBS)/*' $(RESULTS)

##@ Test with Apache Kafka and its ecosystem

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
	$(ISOLATED) $(PYTHON_HOME)/bin/python -u \
	    tests/compatibility/adoption.py $(RESULTS)/adoption

adoption-kraft: build-test-programs tools-test ## Adopt Kafka 4.4 and 3.9 clusters in KRaft mode (root)
	for libs in $(KAFKA_BENCH_HOME)/libs $(KAFKA_ZOOKEEPER_HOME)/libs; do \
	    $(ISOLATED) $(PYTHON_HOME)/bin/python -u \
	        tests/compatibility/adoption_kraft.py $$libs $(RESULTS)/adoption-kraft || exit 1; \
	done
	@tests/setup/jars tests/compatibility/streams/pom.xml $(STREAMS_LIBS)
	$(ISOLATED_PYTHON) -u tests/compatibility/adoption_kerberos.py '$(STREAMS_LIBS)/*' $(RESULTS)/adoption-kerberos

export MIRRORMAKER_LIBS ?= $(HOME)/.cache/janus/mirrormaker/libs
tools-mirrormaker: tools-test
	@tests/setup/jars tests/compatibility/mirrormaker/pom.xml $(MIRRORMAKER_LIBS)

mirrormaker: build-test-programs tools-mirrormaker ## Migrate from and to Kafka with MirrorMaker (root)
	$(ISOLATED) $(PYTHON_HOME)/bin/python -u \
	    tests/compatibility/mirrormaker.py $(MIRRORMAKER_LIBS) $(RESULTS)/mirrormaker

MOVING_MEMBERS ?= $(HOME)/.cache/janus/moving-members
mirror: build-test-programs tools-clients ## Migrate from Kafka 3.9 and 4.4 with `janus mirror` (root, Go)
	@deploy/setup/packages systemd
	tests/setup/moving-members $(MOVING_MEMBERS) $(KAFKA_CLIENTS_LIBS)
	$(ISOLATED) $(PYTHON_HOME)/bin/python -u \
	    tests/compatibility/mirror.py $(MOVING_MEMBERS) $(RESULTS)/mirror $(FLAGS)

# The package is only unpacked, because installing it would start a service.
PROMETHEUS_HOME ?= $(HOME)/.cache/janus/prometheus
# Some Debian releases have promtool in the package of Prometheus.
$(PROMETHEUS_HOME)/usr/bin/%:
	mkdir -p $(PROMETHEUS_HOME)
	cd $(PROMETHEUS_HOME) && { apt-get download $* || apt-get download prometheus; } && dpkg -x ./*.deb . && rm ./*.deb

alerts: $(PROMETHEUS_HOME)/usr/bin/promtool ## Test the alerts for mirrors and backups with promtool
	$< check config deploy/prometheus/prometheus.yml
	$< test rules tests/compatibility/mirror-alert-tests.yml

dashboards: $(PROMETHEUS_HOME)/usr/bin/prometheus alerts build-test-programs tools-python ## Check the recording rules in Prometheus (root)
	$(ISOLATED_PYTHON) tests/compatibility/dashboards.py $< $(RESULTS)/dashboards

# Runs the Flink job on the shop's events, and compares its output with a batch computation.
flink: build-test-programs flink-job ## Run the Flink job on the shop's events
	$(ISOLATED_PYTHON) $(FLINK) --mode $(MODE) $(FLAGS)

flink-job: tools-compatibility
	mvn -q -B -f deploy/flink package -Doutput.directory=$(FLINK_BUILD)/build

# Flink and Kafka Streams, through kills and a switch from each mode.
stream-processors: build-test-programs flink-job ## Run Flink and Kafka Streams through faults
	status=0; for mode in raft zookeeper; do \
	    $(ISOLATED_PYTHON) $(FLINK) --mode $$mode --faults || status=1; \
	    $(ISOLATED_PYTHON) $(STREAMS) --mode $$mode --faults || status=1; \
	    $(ISOLATED_PYTHON) $(STREAMS) --mode $$mode --faults --streams-group || status=1; \
	done; exit $$status
