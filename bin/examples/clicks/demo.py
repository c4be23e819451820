"""Generates clicks in a shop, runs the recommender, and loads its output as a table."""

import json
import random

from stage import Stage, run
from streaming import new_producer, read_all, send

INTERESTS = [["tent", "backpack", "stove", "lantern"], ["kettle", "grinder", "mug", "beans"], ["bicycle", "helmet", "pump", "lock"]]
CLICKS = 6000
VISITORS = 300


def demo(stage: Stage) -> None:
    clicks = stage.topic("clicks", 4)
    recommendations = stage.topic("recommendations", 2, {"cleanup.policy": "compact"})
    stage.start("recommend.py", clicks, recommendations)

    producer = new_producer(stage.bootstrap)
    rng = random.Random(1)
    for _ in range(CLICKS):
        visitor = rng.randrange(VISITORS)
        products = INTERESTS[visitor % len(INTERESTS)] if rng.random() < 0.8 else rng.choice(INTERESTS)
        send(producer, clicks, f"visitor-{visitor}", {"product": rng.choice(products)})
    producer.flush()
    stage.wait_until_consumed(clicks)

    # The last record of a key wins, so the table is the same before and after compaction.
    table = {message.key().decode(): json.loads(message.value()) for message in read_all(stage.bootstrap, recommendations)}
    print(f"Most often viewed next, from {CLICKS} clicks:")
    for product, ranking in sorted(table.items()):
        print(f"{product:<9} -> " + ", ".join(f"{other} ({count})" for other, count in ranking.items()))
    stage.wait_for_enter()


if __name__ == "__main__":
    run(demo)
