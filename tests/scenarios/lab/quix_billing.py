"""GUARANTEE: bills orders with Quix Streams."""

import os
import sys
import time

from quixstreams import Application

application = Application(
    broker_address=os.environ["BOOTSTRAP_SERVERS"],
    consumer_group="billing",
    auto_offset_reset="earliest",
    processing_guarantee=sys.argv[1],
    state_dir=f"{os.environ['JANUS_LAB_DIR']}/state-{os.environ.get('JANUS_LAB_INSTANCE', '1')}",
)
orders = application.dataframe(application.topic("orders"))
orders.apply(lambda order: order | {"billed_at": time.time()}).to_topic(application.topic("invoices"))
application.run()
