"""A consumer group member that classifies images of digits, at least once. Leaves the group on SIGTERM."""

import json
import signal
import sys
import threading
from contextlib import closing

import joblib
from streaming import new_consumer, new_producer, poll, send


def main(bootstrap: str, group: str, images: str, predictions: str, model_file: str, name: str) -> None:
    stopping = threading.Event()
    signal.signal(signal.SIGTERM, lambda _number, _frame: stopping.set())
    model = joblib.load(model_file)
    producer = new_producer(bootstrap)
    config = {
        "client.id": name,
        "partition.assignment.strategy": "cooperative-sticky",
        "heartbeat.interval.ms": 500,
        # The client commits periodically, at a rebalance and on close, but only the offsets that the loop has stored.
        "enable.auto.commit": True,
        "enable.auto.offset.store": False,
        "auto.commit.interval.ms": 500,
    }
    with closing(new_consumer(bootstrap, group, config)) as consumer:
        consumer.subscribe([images])
        while not stopping.is_set():
            # One record per poll: a rebalance could revoke the partition of an earlier record in a larger batch.
            for message in poll(consumer, 1):
                [digit] = model.predict([json.loads(message.value())])
                send(producer, predictions, message.key().decode(), {"digit": int(digit), "worker": name})
                # Store the offset only after the acknowledgement: a crash then repeats a prediction, but never loses one.
                producer.flush()
                consumer.store_offsets(message)


if __name__ == "__main__":
    main(*sys.argv[1:])
