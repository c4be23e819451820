"""A producer that continues its sequence in a partition which does not know it."""

import pytest
from confluent_kafka import Producer

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("is_transactional", [False, True])
def test_librdkafka_continues_in_a_recreated_topic(start_broker, millrace, is_transactional):
    node = start_broker("--shards", "2", "--memory", "256MiB")
    mode = {"transactional.id": "t"} if is_transactional else {"enable.idempotence": True}
    producer = Producer({"bootstrap.servers": node.bootstrap, "batch.num.messages": 1, **mode})
    if is_transactional:
        producer.init_transactions()
    for _ in range(2):
        millrace(node, "topic", "create", "events", "--partitions", "1")
        if is_transactional:
            producer.begin_transaction()
        for number in range(20):
            producer.produce("events", str(number))
        if is_transactional:
            producer.commit_transaction()
        assert producer.flush() == 0
        assert millrace(node, "consume", "events", "--exit-at-end").split() == [str(number) for number in range(20)]
        millrace(node, "topic", "delete", "events")
