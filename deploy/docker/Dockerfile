# Janus on Debian 12, as a replacement for a Kafka image. Build it from the repository root:
#     docker build -f deploy/docker/Dockerfile -t janus --build-arg JANUS_BUILD=$(git rev-parse --short HEAD) .

FROM rust:1.100-bookworm AS build
RUN apt-get update \
 && apt-get install -y --no-install-recommends cmake libclang-dev librocksdb-dev libssl-dev pkg-config zlib1g-dev \
 && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
# The commit that the programs report as their build.
ARG JANUS_BUILD=unknown
# Compiled dependencies are kept in the build cache instead of an image layer. All clones share that cache,
# so the sources get a new time, or cargo could take another clone's build for theirs.
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/target \
    find . -name '*.rs' -exec touch {} + \
 && CARGO_TARGET_DIR=/target cargo build --locked --release --bins \
        -p janus -p janus-broker -p janus-controller -p container \
 && deploy/packages/licenses >/crates \
 && cd /target/release && install -D -s -t /out janus janus-broker janus-controller janus-server kafka-tools

FROM debian:12-slim
# Many health checks use nc.
RUN apt-get update \
 && apt-get install -y --no-install-recommends ca-certificates libgssapi-krb5-2 librocksdb7.8 libssl3 \
        netcat-openbsd zlib1g \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/* /var/log/apt /var/log/dpkg.log \
 && useradd --system --user-group --uid 999 --home-dir /var/lib/janus --shell /usr/sbin/nologin janus \
 # Data directories of the Janus, Apache, Bitnami and Confluent images, for any container user.
 && install -d -o janus -g root -m 775 /var/lib/janus /bitnami /bitnami/kafka /var/lib/kafka /var/lib/kafka/data \
        /tmp/kafka-logs /tmp/kraft-combined-logs
COPY --from=build /out/ /usr/local/bin/
COPY --from=build /crates /usr/share/doc/janus-streaming/licenses/
COPY LICENSE NOTICE /usr/share/doc/janus-streaming/
COPY deploy/docker/server.properties /etc/janus/
COPY deploy/docker/scripts/zookeeper-server-start /usr/bin/
COPY deploy/docker/scripts/configure deploy/docker/scripts/run /etc/confluent/docker/
# Install the Kafka tools and entry points at the paths that those images use.
RUN mkdir -p /opt/kafka/bin /opt/bitnami/scripts/kafka /etc/kafka/docker \
 && ln -s /opt/kafka /opt/bitnami/kafka \
 && for tool in acls broker-api-versions cluster configs console-consumer console-producer consumer-groups \
        delete-records get-offsets leader-election log-dirs metadata-quorum reassign-partitions storage topics; do \
        ln -s /usr/local/bin/kafka-tools /opt/kafka/bin/kafka-$tool.sh; \
        ln -s /usr/local/bin/kafka-tools /usr/bin/kafka-$tool; \
    done \
 && ln -s /usr/local/bin/kafka-tools /usr/bin/cub \
 && for server in /opt/bitnami/scripts/kafka/run.sh /etc/kafka/docker/run /etc/confluent/docker/launch; do \
        ln -s /usr/local/bin/janus-server $server; \
    done \
 # The start scripts of Testcontainers edit these files, and write the last one.
 && cd /etc/confluent/docker && cp configure ensure && cp configure bash-config \
 && chown janus:root . configure ensure && chmod 775 . configure ensure \
 && install -o janus -g root -m 664 /dev/null /zookeeper.properties
ARG JANUS_BUILD=unknown
LABEL org.opencontainers.image.title=Janus \
      org.opencontainers.image.description="An event streaming cluster that speaks the Kafka protocol" \
      org.opencontainers.image.version=0.6.0 \
      org.opencontainers.image.revision=$JANUS_BUILD
ENV PATH=/opt/kafka/bin:$PATH
USER janus
EXPOSE 9092
VOLUME /var/lib/janus
# SIGTERM triggers a controlled shutdown.
STOPSIGNAL SIGTERM
ENTRYPOINT ["janus-server"]
