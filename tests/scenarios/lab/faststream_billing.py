"""default|corrected: bills orders with FastStream."""

import asyncio
import os
import sys
import time

from faststream import AckPolicy, FastStream
from faststream.kafka import KafkaBroker

is_corrected = sys.argv[1] == "corrected"
writing = {"acks": "all", "enable_idempotence": True} if is_corrected else {}
reading = {"ack_policy": AckPolicy.NACK_ON_ERROR} if is_corrected else {}
broker = KafkaBroker(os.environ["BOOTSTRAP_SERVERS"].split(","), **writing)


@broker.subscriber("orders", group_id="billing", auto_offset_reset="earliest", **reading)
async def bill(order: dict) -> None:
    await broker.publish(order | {"billed_at": time.time()}, "invoices")


asyncio.run(FastStream(broker).run())
