"""Measures what one record costs a broker as the number of shards grows.

One librdkafka consumer tails all partitions of a topic. A producer sends each record once the consumer has the one before.
With more shards than cores the CPU time is inflated; the number of calls is not.
"""

import argparse
import time
from pathlib import Path
from statistics import median

import broker
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from paths import TARGET

TOPIC = "tail"
PARTITIONS = 64
MEMORY_MIB_PER_SHARD = 128
TIMEOUT_SECONDS = 60


def usage(server: broker.Millrace) -> tuple[float, float]:
    """The CPU seconds and the cross-shard calls so far."""
    assert server.process is not None
    threads = Path(f"/proc/{server.process.pid}/task").glob("*/schedstat")
    nanoseconds = sum(int(thread.read_text().split()[0]) for thread in threads)
    return nanoseconds / 1e9, sum(server.metric("millrace_cross_shard_calls_total").values())


def measure(server: broker.Millrace, records: int) -> str:
    """Returns the cells of one row."""
    settings = {"bootstrap.servers": server.bootstrap}
    admin = AdminClient(settings)
    admin.create_topics([NewTopic(TOPIC, PARTITIONS, 1)])[TOPIC].result(TIMEOUT_SECONDS)
    producer = Producer({**settings, "linger.ms": 0})
    consumer = Consumer({**settings, "group.id": "tail", "enable.auto.commit": False})
    consumer.assign([TopicPartition(TOPIC, index, 0) for index in range(PARTITIONS)])

    def round_trip(number: int) -> float:
        began = time.monotonic()
        producer.produce(TOPIC, bytes(100), partition=number % PARTITIONS)
        message = consumer.poll(TIMEOUT_SECONDS)
        if message is None or message.error():
            raise RuntimeError(f"record {number} did not arrive: {message and message.error()}")
        producer.poll(0)
        return time.monotonic() - began

    for number in range(2 * PARTITIONS):
        round_trip(number)
    before = usage(server)
    latency = median(round_trip(number) for number in range(records))
    seconds, calls = (now - then for now, then in zip(usage(server), before, strict=True))
    consumer.close()
    return f"{calls / records:.1f} | {seconds / records * 1e6:.0f} us | {latency * 1e3:.2f} ms"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, default=TARGET / "dist" / "millrace")
    parser.add_argument("--shards", type=int, nargs="+", default=[1, 2, 8, 32])
    parser.add_argument("--records", type=int, default=2000)
    arguments = parser.parse_args()
    print("| shards | cross-shard calls per record | broker CPU per record | median latency |\n| --- | --- | --- | --- |")
    for shards in arguments.shards:
        options = ["--shards", str(shards), "--memory", f"{shards * MEMORY_MIB_PER_SHARD}MiB"]
        server = broker.Millrace(f"shards-{shards}", arguments.binary, options=options)
        try:
            server.start()
            print(f"| {shards} | {measure(server, arguments.records)} |", flush=True)
        finally:
            server.remove()


if __name__ == "__main__":
    main()
