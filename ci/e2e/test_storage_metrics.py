"""The metrics from which an operator computes write and read amplification."""

import tempfile
import time

import pytest
from broker import Millrace
from paths import TARGET

FIRST = "first\n"
RECORDS = ("x" * 999 + "\n") * 4_000


@pytest.fixture
def node(binary):
    # The kernel counts no bytes for a tmpfs, which /tmp may be.
    with tempfile.TemporaryDirectory(dir=TARGET) as directory:
        node = Millrace("storage-metrics", binary, f"{directory}/data", options=["--shards", "2", "--memory", "256MiB"])
        try:
            node.start()
            yield node
        finally:
            node.remove()


def test_scrape_counts_the_bytes_written_and_read(node, millrace):
    def total(name):
        return node.metric(f"process_io_storage_{name}_bytes_total")[""]

    # The first write to a partition also causes background writes, which alone exceed the records.
    millrace(node, "produce", "topic1", stdin=FIRST)
    before = None
    for _ in range(200):
        previous, before = before, total("written")
        if before == previous:
            break
        time.sleep(0.3)
    millrace(node, "produce", "topic1", stdin=RECORDS)
    assert total("written") - before >= len(RECORDS)
    assert len(node.metric("millrace_disk_saturated_seconds_total")) == 2
    # A clean restart reads no records, and empties the cache.
    node.stop()
    node.start()
    before = total("read")
    assert millrace(node, "consume", "topic1", "--exit-at-end") == FIRST + RECORDS
    assert total("read") - before >= len(RECORDS)
