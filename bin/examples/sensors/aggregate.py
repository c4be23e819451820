"""Aggregates temperature readings into one-minute event-time windows, exactly once."""

import json
import os
import signal
import sys
from dataclasses import asdict, dataclass, field

from confluent_kafka import KafkaException, TopicPartition
from streaming import TIMEOUT_SECONDS, new_consumer, new_producer, partitions_of, poll, send

WINDOW_SECONDS = 60
GRACE_SECONDS = 10


@dataclass
class Sensor:
    # Windows that end at or before this event time are closed.
    watermark: int = 0
    windows: list[dict[str, float]] = field(default_factory=list)

    def add(self, time: int, celsius: float) -> bool:
        """Adds a reading to its window. Returns False if that window is closed."""
        start = time - time % WINDOW_SECONDS
        if start + WINDOW_SECONDS <= self.watermark:
            return False
        self.watermark = max(self.watermark, time - GRACE_SECONDS)
        if window := next((each for each in self.windows if each["start"] == start), None):
            window.update(count=window["count"] + 1, sum=window["sum"] + celsius, max=max(window["max"], celsius))
        else:
            self.windows.append({"start": start, "count": 1, "sum": celsius, "max": celsius})
        return True

    def take_closed(self) -> list[dict[str, float]]:
        closed = [window for window in self.windows if window["start"] + WINDOW_SECONDS <= self.watermark]
        self.windows = [window for window in self.windows if window not in closed]
        return closed


def main(bootstrap: str, group: str, readings: str, windows: str, late: str, crash_after: str = "inf") -> None:
    producer = new_producer(bootstrap, {"transactional.id": group})
    # Fences the previous process and aborts its open transaction. This must precede reading the offsets.
    producer.init_transactions(TIMEOUT_SECONDS)
    consumer = new_consumer(bootstrap, group)
    committed = consumer.committed(partitions_of(consumer, readings), TIMEOUT_SECONDS)
    state: dict[int, dict[str, Sensor]] = {}
    for each in committed:
        if each.error:
            raise KafkaException(each.error)
        state[each.partition] = {name: Sensor(**saved) for name, saved in json.loads(each.metadata or "{}").items()}
    consumer.assign(committed)

    emitted = 0
    while True:
        if not (messages := poll(consumer, 100)):
            continue
        producer.begin_transaction()
        for message in messages:
            name, reading = message.key().decode(), json.loads(message.value())
            sensor = state[message.partition()].setdefault(name, Sensor())
            if not sensor.add(reading["time"], reading["celsius"]):
                send(producer, late, name, reading)
            for window in sensor.take_closed():
                send(producer, windows, name, window)
                emitted += 1
        # The open windows are the metadata of the offsets, so output, position and state commit atomically.
        next_offsets = {message.partition(): message.offset() + 1 for message in messages}
        offsets = [
            TopicPartition(readings, partition, offset, json.dumps(state[partition], default=asdict))
            for partition, offset in next_offsets.items()
        ]
        producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), TIMEOUT_SECONDS)
        if emitted >= float(crash_after):  # For the demo: die with output written but not committed.
            producer.flush()
            os.kill(os.getpid(), signal.SIGKILL)
        producer.commit_transaction(TIMEOUT_SECONDS)


if __name__ == "__main__":
    main(*sys.argv[1:])
