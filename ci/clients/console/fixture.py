"""A cluster with known topics, records and groups."""

import json
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from kafka.protocol.consumer import OffsetCommitRequest
from rest import TIMEOUT_SECONDS, Rest, equal, eventually
from routing import RoutingSpeaker, error_codes

ORDERS = 3000
ORDER_PARTITIONS = 6
HOSTILE = [
    "<img src=x onerror=window.injected=1>",
    '"><script>window.injected=1</script>',
    "javascript:window.injected=1",
    "=1+1",
    "@SUM(A1)",
    " +1",
    "a/b?c=d#e%2F&f+g",
    "..",
    "-",
    "__proto__",
    'line\n\nevent: failure\n"quoted",\\',
    "\u202egnp.exe",
]


class Cases(list):
    def __call__(self, function):
        self.append(function)
        return function


def numbered(number):
    return f"{('audit', 'catalog', 'inventory', 'payments', 'shipping')[number % 5]}.events-{number:04}"


class Fixture:
    def __init__(self, cluster, topic_count, shards):
        self.cluster, self.topic_count, self.group_count, self.shards = cluster, topic_count, topic_count // 2, shards
        self.settings = {"bootstrap.servers": ",".join(node.address for node in cluster.nodes), "log_level": 2}
        self.apis = [Rest(node) for node in cluster.nodes]
        self.api = self.apis[0]
        self.admin = AdminClient(self.settings)
        self.first_ms = (int(time.time()) - 7200) * 1000
        self.orders = [self.order(number) for number in range(ORDERS)]

    def order(self, number):
        value = {"id": number, "status": "Refunded" if number % 97 == 0 else "paid", "items": [{"sku": f"A-{number % 13}", "price": 19.5}]}
        return {
            "topic": "orders",
            "partition": number % ORDER_PARTITIONS,
            "offset": number // ORDER_PARTITIONS,
            "timestamp": self.first_ms + 1000 * number,
            "key": f"customer-{number % 60}",
            "value": json.dumps(value),
            "headers": [{"key": "source", "value": "app" if number % 50 == 0 else "web"}],
        }

    def populate(self):
        self.create(*map(numbered, range(self.topic_count)), "hostile")
        self.create("orders", "clicks", partitions=ORDER_PARTITIONS)
        for part, codec in enumerate(("none", "gzip", "snappy", "lz4", "zstd")):
            with self.producer({"compression.type": codec, "batch.num.messages": 23}) as producer:
                for order in self.orders[part * ORDERS // 5 :][: ORDERS // 5]:
                    headers = [(header["key"], header["value"]) for header in order["headers"]]
                    producer.produce("orders", order["value"], order["key"], order["partition"], timestamp=order["timestamp"], headers=headers)
        with self.producer() as producer:
            for number in range(self.group_count):
                for _ in range(1 + number % 7):
                    producer.produce(numbered(number), "event", timestamp=self.first_ms)
            for text in HOSTILE:
                producer.produce("hostile", text, text, headers=[(text, text)])
        self.commit("billing", "orders", {partition: 100 + partition for partition in range(ORDER_PARTITIONS)})
        self.cluster.wait_for_full_isr()
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda number: self.commit(f"service-{number:04}", numbered(number), {0: 1}), range(self.group_count)))
            list(pool.map(lambda text: self.commit(text, "hostile", {0: len(HOSTILE) - 2}), HOSTILE))

    def create(self, *names, partitions=1, config=None):
        for at in range(0, len(names), 100):
            topics = [NewTopic(name, partitions, len(self.cluster.nodes), config=config or {}) for name in names[at : at + 100]]
            for created in self.admin.create_topics(topics, request_timeout=TIMEOUT_SECONDS).values():
                created.result(TIMEOUT_SECONDS)
        for api in self.apis:
            eventually(lambda api=api: api.get(f"/topics/{names[-1]}")["records"], 0)

    @contextmanager
    def producer(self, settings=None):
        errors = []
        defaults = {"enable.idempotence": True, "delivery.report.only.error": True, "on_delivery": lambda error, _: errors.append(error)}
        producer = Producer({**self.settings, **defaults, **(settings or {})})
        yield producer
        equal((producer.flush(TIMEOUT_SECONDS), errors), (0, []))

    def commit(self, group, topic, offsets):
        partitions = [(partition, offset, -1, "") for partition, offset in offsets.items()]
        request = OffsetCommitRequest(group_id=group, generation_id_or_member_epoch=-1, member_id="", topics=[(topic, partitions)])
        with self.speaker() as speaker:
            equal(error_codes(speaker.ask(request, 7)), set())

    def committed(self, group):
        with self.speaker() as speaker:
            return {partition: offset for (_, partition), (offset, *_) in speaker.offsets(group).items() if offset >= 0}

    def speaker(self):
        return RoutingSpeaker(self.cluster.nodes[0].address)

    def command_json(self, *words):
        return [json.loads(line) for line in self.cluster.run_command(*words).split("\n") if line.startswith("{")]

    def consume(self, topic):
        return self.command_json("consume", topic, "--format", "json", "--from", "beginning", "--exit-at-end")

    @contextmanager
    def member(self, group, topic, settings):
        with closing(Consumer({**self.settings, "group.id": group, "enable.auto.commit": False, **settings})) as consumer:
            assigned = []
            consumer.subscribe([topic], on_assign=lambda _, partitions: assigned.extend(partitions))
            with repeating(lambda: consumer.consume(10_000, 0.2)):
                eventually(lambda: bool(assigned))
                yield

    def restart(self, node, *options):
        if node.should_run:
            node.shut_down()
        usual, node.options = node.options, [*node.options, *options]
        node.launch()
        node.options = usual
        self.cluster.wait_for_full_isr()
        self.admin = AdminClient(self.settings)


@contextmanager
def repeating(step):
    done = threading.Event()

    def run():
        while not done.is_set():
            step()

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(run)
        try:
            yield
        finally:
            done.set()
        running.result()
