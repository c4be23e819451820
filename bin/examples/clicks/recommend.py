"""Maintains a compacted topic that maps each product to the three products most often viewed next."""

import json
import sys
from collections import Counter, defaultdict

from streaming import new_consumer, new_producer, partitions_of, poll, send


def main(bootstrap: str, group: str, clicks: str, recommendations: str) -> None:
    producer = new_producer(bootstrap)
    consumer = new_consumer(bootstrap, group)
    # The counts are in memory, so every startup rebuilds them from the first click.
    consumer.assign(partitions_of(consumer, clicks))
    last_viewed: dict[bytes, str] = {}
    viewed_next: defaultdict[str, Counter[str]] = defaultdict(Counter)

    while True:
        if not (messages := poll(consumer, 500)):
            continue
        changed = set()
        for message in messages:
            # The visitor is the key, so one visitor's clicks are in one partition, in order.
            visitor, product = message.key(), json.loads(message.value())["product"]
            previous = last_viewed.get(visitor, product)
            last_viewed[visitor] = product
            if previous != product:
                viewed_next[previous][product] += 1
                changed.add(previous)
        for product in changed:
            ranking = sorted(viewed_next[product].items(), key=lambda entry: (-entry[1], entry[0]))
            # Send the complete value, not a delta: compaction keeps only the last record of a key.
            send(producer, recommendations, product, dict(ranking[:3]))
        producer.flush()
        # The offsets only make the consumer's lag visible.
        consumer.commit(asynchronous=False)


if __name__ == "__main__":
    main(*sys.argv[1:])
