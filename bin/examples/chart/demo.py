"""Generates the request rates of three services, and serves a live chart of them."""

import json
import math
import random
import time

from stage import Stage, run
from streaming import new_producer

# Mean requests per second, and period in seconds.
SERVICES = {"catalog": (600, 47), "search": (350, 23), "checkout": (120, 31)}


def demo(stage: Stage) -> None:
    topic = stage.topic("rates", 1)
    producer = new_producer(stage.bootstrap)
    # Starts in the past, so that the chart is full from the beginning.
    next_ms = int(time.time() - 120) * 1000

    def produce_until_now() -> None:
        nonlocal next_ms
        while next_ms <= time.time() * 1000:
            rates = {
                service: round(mean * (1 + 0.25 * math.sin(math.tau * next_ms / 1000 / period) + random.uniform(-0.03, 0.03)))
                for service, (mean, period) in SERVICES.items()
            }
            producer.produce(topic, value=json.dumps({"time": next_ms, "rates": rates}), timestamp=next_ms)
            next_ms += 200
        producer.flush()

    produce_until_now()
    url_file = stage.directory / "url"
    url_file.touch()
    stage.start("serve.py", topic, url_file)
    stage.wait_for("the web server to start", lambda: bool(url_file.read_text()))
    print(f"Open the chart at {url_file.read_text()}")
    stage.wait_for_enter(produce_until_now)


if __name__ == "__main__":
    run(demo)
