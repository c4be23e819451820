"""Generates out-of-order temperature readings, and aggregates them across a crash."""

import json
import random
import signal
from time import gmtime, strftime

from stage import Stage, run
from streaming import new_producer, read_all, send

NORMAL_CELSIUS = {"boiler": 70, "freezer": -18, "greenhouse": 24}
START_TIME = 1_767_268_800  # 2026-01-01T12:00:00Z
CRASH_AFTER_WINDOWS = 8


def generate() -> list[tuple[str, int, float]]:
    """Returns (sensor, event time, temperature) in order of arrival. The freezer's door is open in the fourth minute."""
    rng = random.Random(1)
    readings = []
    for second in range(320):
        for sensor, normal in NORMAL_CELSIUS.items():
            warming = 12 if sensor == "freezer" and second // 60 == 3 else 0
            readings.append((sensor, START_TIME + second, round(normal + warming + rng.uniform(-1, 1), 1)))
    return sorted(readings, key=lambda reading: reading[1] + (90 if rng.random() < 0.02 else rng.uniform(0, 8)))


def demo(stage: Stage) -> None:
    readings, windows, late = stage.topic("readings", 3), stage.topic("windows", 1), stage.topic("late", 1)
    producer = new_producer(stage.bootstrap)
    for sensor, time, celsius in generate():
        send(producer, readings, sensor, {"time": time, "celsius": celsius})
    producer.flush()

    stage.join(stage.start("aggregate.py", readings, windows, late, CRASH_AFTER_WINDOWS), -signal.SIGKILL)
    print("The aggregator was killed in the middle of a transaction. Restarting it.\n")
    stage.start("aggregate.py", readings, windows, late)
    stage.wait_until_consumed(readings)

    print("sensor      minute  readings    mean     max")
    for message in sorted(read_all(stage.bootstrap, windows), key=lambda message: message.key()):
        window = json.loads(message.value())
        minute, mean = strftime("%H:%M", gmtime(window["start"])), window["sum"] / window["count"]
        print(f"{message.key().decode():<12}{minute}{window['count']:>11}{mean:>8.1f}{window['max']:>8.1f}")
    print(f"{len(list(read_all(stage.bootstrap, late)))} readings arrived after their window had closed.")
    stage.wait_for_enter()


if __name__ == "__main__":
    run(demo)
