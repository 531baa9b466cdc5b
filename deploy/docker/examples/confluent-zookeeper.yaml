# Three brokers with ZooKeeper, configured as for version 7 of the `confluentinc/cp-kafka` image.

services:
  zookeeper:
    image: zookeeper:3.8

  kafka-1:
    image: janus # confluentinc/cp-kafka:7.9.0
    depends_on:
      - zookeeper
    ports:
      - "19291:19291"
    environment:
      KAFKA_BROKER_ID: 1
      KAFKA_ZOOKEEPER_CONNECT: zookeeper:2181
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka-1:9092,PLAINTEXT_HOST://localhost:19291
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: PLAINTEXT
    volumes:
      - kafka-1:/var/lib/kafka/data

  kafka-2:
    image: janus # confluentinc/cp-kafka:7.9.0
    depends_on:
      - zookeeper
    ports:
      - "19292:19292"
    environment:
      KAFKA_BROKER_ID: 2
      KAFKA_ZOOKEEPER_CONNECT: zookeeper:2181
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka-2:9092,PLAINTEXT_HOST://localhost:19292
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: PLAINTEXT
    volumes:
      - kafka-2:/var/lib/kafka/data

  kafka-3:
    image: janus # confluentinc/cp-kafka:7.9.0
    depends_on:
      - zookeeper
    ports:
      - "19293:19293"
    environment:
      KAFKA_BROKER_ID: 3
      KAFKA_ZOOKEEPER_CONNECT: zookeeper:2181
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka-3:9092,PLAINTEXT_HOST://localhost:19293
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: PLAINTEXT
    volumes:
      - kafka-3:/var/lib/kafka/data

volumes:
  kafka-1:
  kafka-2:
  kafka-3:
