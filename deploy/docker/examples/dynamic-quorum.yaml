# Three servers whose first quorum comes from the options of Kafka's format tool, instead of
# controller.quorum.voters.

x-cluster: &cluster
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS: kafka-1:9093,kafka-2:9093,kafka-3:9093
  STORAGE_FORMAT_ARGS: >-
    --initial-controllers
    1@kafka-1:9093:AQEBAQEBAQEBAQEBAQEBAQ,2@kafka-2:9093:AgICAgICAgICAgICAgICAg,3@kafka-3:9093:AwMDAwMDAwMDAwMDAwMDAw

services:
  kafka-1:
    image: janus
    environment:
      <<: *cluster
      KAFKA_NODE_ID: "1"
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka-1:9092

  kafka-2:
    image: janus
    environment:
      <<: *cluster
      KAFKA_NODE_ID: "2"
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka-2:9092

  kafka-3:
    image: janus
    environment:
      <<: *cluster
      KAFKA_NODE_ID: "3"
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka-3:9092
