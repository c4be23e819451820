"""Loads an access log into DuckDB exactly once, and exits at the end of the topic."""

import json
import os
import signal
import sys
from contextlib import closing

import duckdb
from confluent_kafka import KafkaError, KafkaException
from streaming import new_consumer, partitions_of

SCHEMA = """
CREATE TABLE IF NOT EXISTS requests (time TIMESTAMP, method TEXT, path TEXT, status INTEGER, duration_ms INTEGER);
CREATE TABLE IF NOT EXISTS rejected (line TEXT);
CREATE TABLE IF NOT EXISTS offsets (partition INTEGER PRIMARY KEY, next_offset BIGINT);
"""
# The batch is passed as one JSON array, because a column store is slow at inserting single rows.
PARSE = """
CREATE OR REPLACE TEMP TABLE batch AS
SELECT line, string_split(line, ' ') AS words,
       try_cast(words[1] AS TIMESTAMP) AS time, words[2] AS method, words[3] AS path,
       try_cast(words[4] AS INTEGER) AS status, try_cast(words[5] AS INTEGER) AS duration_ms,
       len(words) = 5 AND time IS NOT NULL AND status IS NOT NULL AND duration_ms IS NOT NULL AS valid
FROM unnest(from_json(?, '["TEXT"]')) AS lines(line)
"""


def main(bootstrap: str, group: str, topic: str, file: str, crash_after: str = "inf") -> None:
    # Fail instead of skipping ahead if retention has deleted records that are not loaded yet.
    config = {"auto.offset.reset": "error", "enable.partition.eof": True}
    with duckdb.connect(file) as database, closing(new_consumer(bootstrap, group, config)) as consumer:
        database.execute(SCHEMA)
        # The database holds the position. Nothing is committed to the broker.
        stored = dict(database.execute("SELECT partition, next_offset FROM offsets").fetchall())
        partitions = partitions_of(consumer, topic)
        for each in partitions:
            each.offset = stored.get(each.partition, each.offset)
        consumer.assign(partitions)

        unfinished = {each.partition for each in partitions}
        loaded = 0
        while unfinished:
            lines, next_offsets = [], {}
            for message in consumer.consume(2000, 0.2):
                if not message.error():
                    lines.append((message.value() or b"").decode(errors="backslashreplace"))
                    next_offsets[message.partition()] = message.offset() + 1
                elif message.error().code() == KafkaError._PARTITION_EOF:
                    unfinished.discard(message.partition())
                else:
                    raise KafkaException(message.error())
            if not lines:
                continue
            database.begin()
            database.execute(PARSE, [json.dumps(lines)])
            database.execute("INSERT INTO requests SELECT time, method, path, status, duration_ms FROM batch WHERE valid")
            database.execute("INSERT INTO rejected SELECT line FROM batch WHERE NOT valid")
            loaded += len(lines)
            if loaded >= float(crash_after):  # For the demo: die between the rows and their offsets.
                os.kill(os.getpid(), signal.SIGKILL)
            database.executemany("INSERT OR REPLACE INTO offsets VALUES (?, ?)", list(next_offsets.items()))
            database.commit()


if __name__ == "__main__":
    main(*sys.argv[1:])
