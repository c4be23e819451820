"""`millrace group reset-offsets` and `delete-offsets` on a share group."""

import json

from confluent_kafka import ShareConsumer
from rest import eventually


def test_start_offsets_are_reset_and_deleted(site):
    def starts():
        rows = map(json.loads, site.run_command("group", "describe", "workers", "--json").splitlines())
        return {(row["topic"], row["partition"]): row["start"] for row in rows}

    def reset(*flags, code=0):
        return site.run_command("group", "reset-offsets", "workers", *flags, code=code)

    def consume():
        consumer, values = ShareConsumer({"bootstrap.servers": site.servers, "group.id": "workers"}), []
        consumer.subscribe(["jobs"])
        return consumer, lambda: values.extend(message.value() for message in consumer.poll(0.2)) or values

    site.create("jobs")
    site.create("other")
    site.produce("jobs", [{"value": value} for value in "abcd"])
    consumer, received = consume()
    eventually(lambda: not received() and site.command("group", "describe", "workers").returncode == 0 and starts(), {("jobs", 0): 4})
    assert "only while it is Empty" in reset("--all-topics", "--to-earliest", "--execute", code=1)
    consumer.close()
    eventually(lambda: "Empty" in site.run_command("group", "list"))

    reset("--all-topics", "--to-earliest")
    assert starts() == {("jobs", 0): 4}
    reset("--all-topics", "--shift-by", -2, "--execute")
    reset("--topic", "other", "--to-earliest", "--execute")
    assert starts() == {("jobs", 0): 2, ("other", 0): 0}
    assert "only be deleted by topic" in site.run_command("group", "delete-offsets", "workers", "--topic", "other:0", code=1)
    site.run_command("group", "delete-offsets", "workers", "--topic", "other")
    assert starts() == {("jobs", 0): 2}
    consumer, received = consume()
    eventually(received, [b"c", b"d"])
    consumer.close()
