"""Thin helpers over confluent-kafka that turn every client error into an exception."""

import json
from collections.abc import Iterator
from contextlib import closing

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

TIMEOUT_SECONDS = 60


def new_producer(bootstrap: str, config: dict[str, object] | None = None) -> Producer:
    defaults = {
        "bootstrap.servers": bootstrap,
        # Retries neither duplicate nor reorder records.
        "enable.idempotence": True,
        # Maps keys to the same partitions as the Java client.
        "partitioner": "murmur2_random",
        "on_delivery": check_delivery,
        # Warnings and errors only.
        "log_level": 4,
    }
    return Producer(defaults | (config or {}))


def check_delivery(error: KafkaError | None, _message: Message) -> None:
    """Raises from the producer's `poll` or `flush`, which would otherwise succeed although a record was lost."""
    if error:
        raise KafkaException(error)


def send(producer: Producer, topic: str, key: str | None, value: object) -> None:
    """Queues a JSON record. Call `producer.flush()` to wait for the acknowledgement."""
    producer.produce(topic, key=key, value=json.dumps(value))
    producer.poll(0)


def new_consumer(bootstrap: str, group: str, config: dict[str, object] | None = None) -> Consumer:
    defaults = {
        "bootstrap.servers": bootstrap,
        "group.id": group,
        "enable.auto.commit": False,
        "auto.offset.reset": "earliest",
        "isolation.level": "read_committed",
    }
    return Consumer(defaults | (config or {}))


def partitions_of(consumer: Consumer, topic: str) -> list[TopicPartition]:
    """Returns the partitions of the topic, each positioned at its beginning."""
    metadata = consumer.list_topics(topic, TIMEOUT_SECONDS).topics[topic]
    if metadata.error:
        raise KafkaException(metadata.error)
    return [TopicPartition(topic, number, OFFSET_BEGINNING) for number in sorted(metadata.partitions)]


def end_offsets(consumer: Consumer, topic: str) -> dict[int, int]:
    return {each.partition: consumer.get_watermark_offsets(each, TIMEOUT_SECONDS)[1] for each in partitions_of(consumer, topic)}


def poll(consumer: Consumer, records_max: int) -> list[Message]:
    """Returns the records that arrive within 0.2 seconds, possibly none."""
    messages: list[Message] = consumer.consume(records_max, 0.2)
    for message in messages:
        if message.error():
            raise KafkaException(message.error())
    return messages


def read_all(bootstrap: str, topic: str) -> Iterator[Message]:
    """Yields the committed records of a topic, up to at least its current end."""
    # The end as read_committed consumers see it stays behind a transaction until the broker has written its commit markers.
    with closing(new_consumer(bootstrap, topic, {"isolation.level": "read_uncommitted"})) as consumer:
        unfinished = end_offsets(consumer, topic)
    with closing(new_consumer(bootstrap, topic, {"enable.partition.eof": True, "fetch.wait.max.ms": 50})) as consumer:
        consumer.assign(partitions_of(consumer, topic))
        while unfinished:
            for message in consumer.consume(1000, 0.2):
                if not message.error():
                    yield message
                elif message.error().code() != KafkaError._PARTITION_EOF:
                    raise KafkaException(message.error())
                elif message.offset() >= unfinished.get(message.partition(), 0):
                    unfinished.pop(message.partition(), None)
