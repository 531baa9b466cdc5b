# Three controllers and three brokers on one machine:
#
#     head -c 32 /dev/urandom | base64 > secret && chmod 644 secret
#     docker compose up --build --detach
#     kcat -b localhost:19092 -L
#
# With a ZooKeeper ensemble instead of the built-in Raft quorum:
#
#     docker compose -f compose.yaml -f zookeeper.yaml up --build --detach
#
# These files only set the initial mode. Use `janus mode switch` to change it, or delete the data
# with `docker compose down --volumes` to start over.

name: janus

x-server: &server
  image: janus
  build:
    context: ../..
    dockerfile: deploy/docker/Dockerfile
    args:
      JANUS_BUILD: ${JANUS_BUILD:-unknown}
  restart: unless-stopped
  stop_grace_period: 2m
  secrets: [cluster-secret]

x-broker-server: &broker-server
  <<: *server
  # Stop brokers before controllers so that controlled shutdown can complete.
  depends_on: [controller-101, controller-102, controller-103]

x-environment: &environment
  # Generate a unique ID for each cluster: `docker run --rm janus kafka-storage.sh random-uuid`.
  CLUSTER_ID: 5L6g3nShT-eMCtK--X86sw
  KAFKA_JANUS_CLUSTER_SECRET_FILE: /run/secrets/cluster-secret
  KAFKA_CONTROLLER_QUORUM_VOTERS: 101@controller-101:9093,102@controller-102:9093,103@controller-103:9093
  KAFKA_INTER_BROKER_LISTENER_NAME: REPLICATION

x-controller: &controller
  <<: *environment
  KAFKA_PROCESS_ROLES: controller
  KAFKA_LISTENERS: CONTROLLER://:9093
  KAFKA_CONTROLLER_QUORUM_ELECTION_TIMEOUT_MS: "500"
  KAFKA_BROKER_SESSION_TIMEOUT_MS: "3000"
  KAFKA_BROKER_HEARTBEAT_INTERVAL_MS: "500"

x-broker: &broker
  <<: *environment
  KAFKA_PROCESS_ROLES: broker
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,HOST:PLAINTEXT,REPLICATION:PLAINTEXT

services:
  controller-101:
    <<: *server
    environment:
      <<: *controller
      KAFKA_NODE_ID: "101"
    volumes: [controller-101:/var/lib/janus]

  controller-102:
    <<: *server
    environment:
      <<: *controller
      KAFKA_NODE_ID: "102"
    volumes: [controller-102:/var/lib/janus]

  controller-103:
    <<: *server
    environment:
      <<: *controller
      KAFKA_NODE_ID: "103"
    volumes: [controller-103:/var/lib/janus]

  broker-1:
    <<: *broker-server
    environment:
      <<: *broker
      KAFKA_NODE_ID: "1"
      # Containers connect to port 9092. Clients on the host connect to port 19092.
      KAFKA_LISTENERS: PLAINTEXT://:9092,HOST://:19092,REPLICATION://:9094
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://broker-1:9092,HOST://localhost:19092,REPLICATION://broker-1:9094
    ports: ["127.0.0.1:19092:19092"]
    volumes: [broker-1:/var/lib/janus]

  broker-2:
    <<: *broker-server
    environment:
      <<: *broker
      KAFKA_NODE_ID: "2"
      # Containers connect to port 9092. Clients on the host connect to port 19093.
      KAFKA_LISTENERS: PLAINTEXT://:9092,HOST://:19093,REPLICATION://:9094
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://broker-2:9092,HOST://localhost:19093,REPLICATION://broker-2:9094
    ports: ["127.0.0.1:19093:19093"]
    volumes: [broker-2:/var/lib/janus]

  broker-3:
    <<: *broker-server
    environment:
      <<: *broker
      KAFKA_NODE_ID: "3"
      # Containers connect to port 9092. Clients on the host connect to port 19094.
      KAFKA_LISTENERS: PLAINTEXT://:9092,HOST://:19094,REPLICATION://:9094
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://broker-3:9092,HOST://localhost:19094,REPLICATION://broker-3:9094
    ports: ["127.0.0.1:19094:19094"]
    volumes: [broker-3:/var/lib/janus]

secrets:
  cluster-secret:
    file: ./secret

volumes:
  controller-101:
  controller-102:
  controller-103:
  broker-1:
  broker-2:
  broker-3:
