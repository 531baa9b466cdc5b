"""BOOTSTRAP GROUP TOPIC: a librdkafka share consumer for end-to-end/protocol/share_groups.rs.

It rejects the value "poison", and releases the value "twice" once. An input line ends it.
"""

import select
import sys

from confluent_kafka import AcknowledgeType, ShareConsumer

bootstrap, group, topic = sys.argv[1:]
consumer = ShareConsumer({"bootstrap.servers": bootstrap, "group.id": group, "share.acknowledgement.mode": "explicit"})
consumer.subscribe([topic])
while not select.select([sys.stdin], [], [], 0)[0]:
    for message in consumer.poll(0.1):
        value = message.value().decode()
        if value == "twice" and message.delivery_count() == 1:
            choice = AcknowledgeType.RELEASE
        else:
            choice = AcknowledgeType.REJECT if value == "poison" else AcknowledgeType.ACCEPT
        print(choice.name.lower(), value)
        consumer.acknowledge(message, choice)
consumer.close()
