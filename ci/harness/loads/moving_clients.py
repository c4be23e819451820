"""Applications that move from one cluster to another, and the checks of their ledgers."""

import itertools
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import install
import streams
from child import Child
from committed import read_all
from confluent_kafka import Consumer, KafkaException, Producer
from load import PATIENT, Sender, create_topics
from oracle import Plan, parse
from report_lines import demand

PARTITIONS = 3
ORDERS, PAYMENTS, PROFILES = (Plan(topic, topic, PARTITIONS, True, "zstd", 200) for topic in ("orders", "payments", "profiles"))
COMPACTED = {"cleanup.policy": "compact", "segment.ms": "1000", "min.cleanable.dirty.ratio": "0.01"}
JAVA = ["java", "-Xmx128m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp"]

Position = tuple[int, int]


class Loop:
    """Repeats a step in a thread. `stop` raises what the step has raised."""

    def __init__(self, step: Callable[[], object]) -> None:
        self.stopping = threading.Event()
        self.error: Exception | None = None
        self.thread = threading.Thread(target=self._run, args=(step,), daemon=True)
        self.thread.start()

    def _run(self, step: Callable[[], object]) -> None:
        try:
            while not self.stopping.wait(0.02):
                step()
        except Exception as error:  # noqa: BLE001
            self.error = error

    def stop(self) -> None:
        self.stopping.set()
        self.thread.join()
        if self.error:
            raise self.error


def records(bootstrap: str, topic: str) -> dict[Position, Any]:
    return {(one.partition(), one.offset()): one for messages in read_all(bootstrap, topic, PARTITIONS).values() for one in messages}


class Orders:
    """A librdkafka producer, and a librdkafka consumer in a classic group."""

    GROUP = "billing"

    def __init__(self, stack: ExitStack) -> None:
        self.stack = stack
        self.senders: list[Sender] = []
        self.consumed: Counter[Position] = Counter()

    def produce_to(self, bootstrap: str, seconds_to_flush: int = 120) -> None:
        if self.senders:
            self.senders[-1].stop(seconds_to_flush)
        plan = Plan(f"sender{len(self.senders)}", ORDERS.topic, PARTITIONS, True, "zstd", ORDERS.per_second)
        self.senders.append(Sender(plan, bootstrap).start())
        self.stack.callback(self.senders[-1].stopping.set)

    def consume_from(self, bootstrap: str) -> None:
        config: dict[str, Any] = {"group.id": self.GROUP, "auto.offset.reset": "earliest", "auto.commit.interval.ms": 500, "log_level": 2}
        self.consumer = Consumer({"bootstrap.servers": bootstrap, "session.timeout.ms": 10_000, **config})
        self.consumer.subscribe([ORDERS.topic])
        self.polling = Loop(self._poll)
        self.stack.callback(self.polling.stopping.set)

    def _poll(self) -> None:
        for message in self.consumer.consume(1000, 0.1):
            if not (error := message.error()):
                self.consumed[message.partition() or 0, message.offset() or 0] += 1
            elif error.fatal():
                raise KafkaException(error)

    def stop_consumer(self) -> None:
        self.polling.stop()
        self.consumer.close()

    def check(self, bootstrap: str, wait_until: Callable[[Callable[[], object]], None], may_lose_tail: bool = False) -> None:
        self.senders[-1].stop()
        stored = {position: parse(message.value()) for position, message in records(bootstrap, ORDERS.topic).items()}
        demand(len(set(stored.values())) == len(stored), "a record is stored twice")
        for sender in self.senders:
            name, is_cut = sender.plan.name, may_lose_tail and sender is self.senders[0]
            numbers = sorted(number for who, number in stored.values() if who == name)
            demand(numbers and (is_cut or not sender.problems), f"{name}: {len(numbers)} records, {sender.problems[:3]}")
            demand(is_cut or numbers == list(range(sender.sent)), f"{name} has {len(numbers)} of {sender.sent} records")
            for partition in range(PARTITIONS):
                own = [number for number in numbers if number % PARTITIONS == partition]
                demand(own == list(range(partition, PARTITIONS * len(own), PARTITIONS)), f"{name} has a gap in partition {partition}")
            kept = set(numbers)
            moved = [at for at, number in dict(sender.acknowledged).items() if number in kept and stored.get(at) != (name, number)]
            demand(not moved, f"{name} was acknowledged at other offsets: {moved[:3]}")
        wait_until(lambda: self.polling.error or all(position in self.consumed for position in stored))
        self.stop_consumer()


class Payments:
    """A Java producer, and a Java consumer in a KIP-848 group."""

    GROUP = "audit"

    def __init__(self, stack: ExitStack, directory: Path) -> None:
        self.stack, self.log = stack, directory / "audit.log"
        self.sent = 0
        self.producer: subprocess.Popen[bytes] | None = None

    def produce_to(self, bootstrap: str) -> None:
        self._stop_producer()
        command = [*JAVA, f"{install.JAVA_CLASSES}:{install.JAVA_LIBS}/*", "LineProducer", bootstrap, PAYMENTS.topic]
        self.producer = subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0)
        self.sending = Loop(self._send)
        self.stack.callback(self.producer.kill)
        self.stack.callback(self.sending.stopping.set)

    def _send(self) -> None:
        assert self.producer
        assert self.producer.stdin
        self.producer.stdin.write(f"{self.sent % PARTITIONS} {self.sent}\n".encode())
        self.sent += 1

    def _stop_producer(self) -> None:
        if self.producer:
            self.sending.stop()
            self.producer.communicate()
            demand(self.producer.returncode == 0, "the Java producer has failed")

    def consume_from(self, bootstrap: str) -> None:
        options = f"--bootstrap-server {bootstrap} --topic {PAYMENTS.topic} --group {self.GROUP} --from-beginning --command-property group.protocol=consumer"
        command = [*JAVA, f"{install.TOOLS_LIBS}/*", "org.apache.kafka.tools.consumer.ConsoleConsumer", *options.split()]
        self.consumer = Child(self.GROUP, command, self.log).start()
        self.stack.callback(self.consumer.end)

    def stop_consumer(self) -> None:
        self.consumer.stop(codes=(143,))

    def consumed(self) -> set[int]:
        return {int(line) for line in self.log.read_text().split("\n")[:-1] if line.isdigit()}

    def check(self, bootstrap: str, wait_until: Callable[[Callable[[], object]], None]) -> None:
        self._stop_producer()
        for partition, messages in read_all(bootstrap, PAYMENTS.topic, PARTITIONS).items():
            stored = [int(message.value()) for message in messages]
            demand(stored == list(range(partition, self.sent, PARTITIONS)), f"payments-{partition} has {len(stored)} of {self.sent} / {PARTITIONS}")
        wait_until(lambda: self.consumer.demand_alive() or len(self.consumed()) == self.sent)
        self.stop_consumer()


class Profiles:
    """Updates and tombstones for a compacted topic."""

    def __init__(self, stack: ExitStack, bootstrap: str) -> None:
        self.producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, **PATIENT})
        self.latest: dict[bytes, bytes | None] = {}
        self.numbers = itertools.count()
        self.sending = Loop(self._send)
        stack.callback(self.sending.stopping.set)

    def _send(self) -> None:
        number = next(self.numbers)
        key, value = b"user%d" % (number * number % 97), None if number % 7 == 0 else b"%d" % number
        self.producer.produce(PROFILES.topic, value, key)
        self.producer.poll(0)
        self.latest[key] = value

    def stop(self) -> None:
        self.sending.stop()
        demand(self.producer.flush(120) == 0, "profiles were not acknowledged")

    def check(self, bootstrap: str) -> None:
        stored = {message.key(): message.value() for message in records(bootstrap, PROFILES.topic).values()}
        demand(stored == self.latest, "profiles has other last values")


class WordCount:
    """An exactly-once Streams application, and the producer of its input."""

    GROUP = streams.NAME
    WRITTEN_TOPICS = f"{streams.COUNTS.topic},{streams.NAME}-.*"

    def __init__(self, stack: ExitStack, directory: Path, bootstrap: str) -> None:
        self.stack, self.directory = stack, directory
        self.sender = streams.WordSender(Plan("lines", streams.LINES.topic, PARTITIONS, True, "lz4", 30), bootstrap).start()
        stack.callback(self.sender.stopping.set)

    def run_on(self, bootstrap: str) -> None:
        self.child = streams.Application(f"moving-{time.monotonic_ns()}", bootstrap, self.directory).child.start()
        self.stack.callback(self.child.end)

    def stop(self) -> None:
        self.child.stop(codes=(143,))

    def counts(self, bootstrap: str) -> Counter[str]:
        """Fails unless the counts of every word are 1, 2, 3 and so on."""
        seen: Counter[str] = Counter()
        for message in records(bootstrap, streams.COUNTS.topic).values():
            word, count = message.key().decode(), int.from_bytes(message.value())
            seen[word] += 1
            demand(count == seen[word], f"count {seen[word]} of {word} is {count}")
        return seen

    def check(self, bootstrap: str, wait_until: Callable[[Callable[[], object]], None]) -> None:
        self.sender.stop()
        demand(not self.sender.problems, str(self.sender.problems[:3]))
        words = Counter(word for number in range(self.sender.sent) for word in streams.words_of(number))
        wait_until(lambda: self.child.demand_alive() or self.counts(bootstrap) >= words)
        self.stop()
        demand(self.counts(bootstrap) == words, "words were counted twice")


class Applications:
    """Starts all of the above on a cluster of three nodes."""

    def __init__(self, stack: ExitStack, directory: Path, bootstrap: str) -> None:
        for install_clients in (install.java, install.streams, install.reference_tools):
            install_clients()
        create_topics(bootstrap, [ORDERS, PAYMENTS, streams.LINES, streams.COUNTS], replicas=3)
        create_topics(bootstrap, [PROFILES], COMPACTED, replicas=3)
        self.orders, self.payments = Orders(stack), Payments(stack, directory)
        self.profiles, self.word_count = Profiles(stack, bootstrap), WordCount(stack, directory, bootstrap)
        for application in (self.orders, self.payments):
            application.produce_to(bootstrap)
            application.consume_from(bootstrap)
        self.word_count.run_on(bootstrap)

    def have_progressed(self, bootstrap: str) -> bool:
        return bool(self.orders.consumed and self.payments.consumed() and self.word_count.counts(bootstrap))
