"""Generates an access log, loads it into DuckDB across a crash, and queries it."""

import random
import signal
from collections.abc import Iterator
from datetime import datetime, timedelta

import duckdb
from stage import Stage, run
from streaming import new_producer

LINES = 20_000
# Request, mean duration in milliseconds, and error rate.
ROUTES = [("GET /", 8, 0.001), ("GET /search", 90, 0.005), ("GET /cart", 20, 0.002), ("POST /checkout", 240, 0.06)]
REPORT = """
SELECT path, count(*), count(*) FILTER (status >= 500) AS errors, quantile_disc(duration_ms, 0.99)
FROM requests GROUP BY path ORDER BY errors DESC, path
"""


def generate() -> Iterator[str]:
    """Yields lines such as `2026-01-01T12:00:00 GET /cart 200 17`. One in a thousand is truncated."""
    rng = random.Random(1)
    for number in range(LINES):
        time = datetime(2026, 1, 1, 12) + timedelta(seconds=number // 10)
        request, mean_ms, error_rate = rng.choice(ROUTES)
        line = f"{time.isoformat()} {request} {503 if rng.random() < error_rate else 200} {rng.expovariate(1 / mean_ms):.0f}"
        yield line[:22] if number % 1000 == 999 else line


def count_rows(file: str) -> str:
    with duckdb.connect(file) as database:
        [(requests, rejected)] = database.execute("SELECT (SELECT count(*) FROM requests), (SELECT count(*) FROM rejected)").fetchall()
    return f"{requests} requests and {rejected} malformed lines"


def demo(stage: Stage) -> None:
    topic, file = stage.topic("access-log", 3), str(stage.directory / "logs.duckdb")
    producer = new_producer(stage.bootstrap, {"compression.type": "zstd"})
    for number, line in enumerate(generate()):
        producer.produce(topic, key=f"web-{number % 8}", value=line)
    producer.flush()
    print(f"Loading {LINES} lines into {file}")

    stage.join(stage.start("sink.py", topic, file, LINES // 2), -signal.SIGKILL)
    print(f"The sink was killed in the middle of a batch, leaving {count_rows(file)}.")
    stage.join(stage.start("sink.py", topic, file))
    print(f"After a restart: {count_rows(file)}.\n")

    print("path        requests  errors  p99 ms")
    with duckdb.connect(file) as database:
        for path, requests, errors, p99 in database.execute(REPORT).fetchall():
            print(f"{path:<12}{requests:>8}{errors:>8}{p99:>8}")
    stage.wait_for_enter()


if __name__ == "__main__":
    run(demo)
