#!/bin/sh
# Runs Kafka's tools for librdkafka's tests. The Maven artifacts do not include Kafka's scripts.
case $0 in
*/kafka-acls.sh) set -- org.apache.kafka.tools.AclCommand "$@" ;;
*/kafka-topics.sh) set -- org.apache.kafka.tools.TopicCommand "$@" ;;
esac
exec java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xlog:disable -XX:SharedArchiveFile="$KAFKA_JARS/../classes.jsa" \
    -cp "$KAFKA_JARS/*${CLASSPATH:+:$CLASSPATH}" "$@"
