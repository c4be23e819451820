"""Reads partitions from their beginning to their end as a client does. It judges nothing and knows no broker process."""

import time

from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition
from load import ANSWER_SECONDS_MAX, TRANSIENT
from report_lines import demand


def watermarks(consumer: Consumer, topic: str, partition: int) -> tuple[int, int]:
    """librdkafka leaves the retry after a leader change to the application."""
    deadline = time.monotonic() + ANSWER_SECONDS_MAX
    while True:
        try:
            return consumer.get_watermark_offsets(TopicPartition(topic, partition), 20)
        except KafkaException as error:
            if error.args[0].code() not in TRANSIENT or time.monotonic() > deadline:
                raise
            time.sleep(0.1)
            consumer.list_topics(topic, 20)


def read(bootstrap, topic, partition):
    """(first offset, end offset, records with all that a client sees of them)."""
    # The broker is not to wait at the end, which is what is read up to.
    config = {"group.id": "assigned", "enable.auto.commit": False, "check.crcs": True, "enable.partition.eof": True,
              "fetch.wait.max.ms": 10}  # fmt: skip
    consumer = Consumer({"bootstrap.servers": bootstrap, **config})
    try:
        low, high = watermarks(consumer, topic, partition)
        consumer.assign([TopicPartition(topic, partition, low)])
        found = []
        deadline = time.monotonic() + 60
        while True:
            demand(time.monotonic() < deadline, f"{topic}-{partition}: {len(found)} of {high - low} records in time")
            for m in consumer.consume(1000, 0.01):
                # The end, by offset: transaction markers take offsets too, and no client sees them.
                if m.error() and m.error().code() == KafkaError._PARTITION_EOF:
                    return low, high, found
                demand(m.error() is None, f"{topic}-{partition}: {m.error()}")
                found.append((m.offset(), m.timestamp(), m.key(), m.value(), m.headers(), m.leader_epoch()))
    finally:
        consumer.close()


def read_all(bootstrap, topics):
    return {(topic, p): read(bootstrap, topic, p) for topic, partitions in topics.items() for p in range(partitions)}
