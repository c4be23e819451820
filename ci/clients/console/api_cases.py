"""The figures, searches and changes of /api/v1, compared with what Kafka clients wrote and read."""

import csv
import io
import json
import random
import re
import subprocess
import time
from contextlib import ExitStack, closing

from fixture import HOSTILE, ORDER_PARTITIONS, ORDERS, Cases, numbered
from paths import ROOT
from rest import TIMEOUT_SECONDS, equal, eventually, group_path

case = Cases()


def plain(records):
    return [{name: value for name, value in one.items() if name not in ("size_bytes", "truncated", "transaction")} for one in records]


def by_time(records):
    return sorted(plain(records), key=lambda record: record["timestamp"])


@case
def every_node_reports_all_topics_and_groups(site):
    topics = {numbered(n): (1 + n % 7, n % 7) if n < site.group_count else (0, None) for n in range(site.topic_count)}
    lags = {f"service-{n:04}": n % 7 for n in range(site.group_count)} | dict.fromkeys(HOSTILE, 2) | {"billing": ORDERS - 615}
    for api in site.apis:
        eventually(lambda api=api: {row["topic"]: (row["records"], row["lag"]) for row in api.get("/topics", filter="EVENTS")["topics"]}, topics)
        eventually(lambda api=api: {row["group"]: row["lag"] for row in api.get("/groups")["groups"]}, lags)
        equal([len(node["status"]["shards"]) for node in api.get("/cluster")["nodes"]], [site.shards] * len(site.apis))
    ranked = sorted(lags, key=lambda name: (-lags[name], name.encode()))
    eventually(lambda: [row["group"] for row in site.api.get("/groups", sort="-lag", offset=1, limit=5)["groups"]], ranked[1:6])
    equal([site.api.get(group_path(name))["group"] for name in HOSTILE], HOSTILE)


@case
def commands_print_the_same_objects(site):
    def differences(path, field, *command):
        printed, served = site.command_json(*command, "--json"), site.api.get(path)
        # A list has at most 10,000 rows per page.
        served = served[field] + (site.api.get(path, offset=10_000)[field] if served.get("total", 0) > 10_000 else [])
        printed = printed[0].get("partition_details", printed)
        return [(a, b) for a, b in zip(printed, served, strict=True) if not a.items() <= b.items()]

    eventually(lambda: differences("/topics", "topics", "topic", "list"), [])
    eventually(lambda: differences("/topics/orders", "partition_details", "topic", "describe", "orders"), [])
    eventually(lambda: differences("/groups", "groups", "group", "list"), [])
    eventually(lambda: differences("/groups/billing", "offsets", "group", "describe", "billing"), [])
    site.cluster.run_command("quota", "set", "reporting", "--consume", "2MiB")
    eventually(lambda: site.api.get("/quotas")["total"], 1)
    equal(differences("/quotas", "quotas", "quota", "list"), [])


@case
def time_lag_is_the_age_of_the_next_record(site):
    before = time.time()
    seconds = site.cluster.wait_for("the time lag", lambda: site.api.get("/groups/billing")["lag_seconds"])
    assert before - 0.01 <= site.orders[600]["timestamp"] / 1000 + seconds <= time.time() + 0.01, seconds
    eventually(lambda: site.api.get("/groups/service-0000")["lag_seconds"], 0)
    eventually(lambda: [row["group"] for row in site.api.get("/groups")["groups"] if row["lag_seconds"] is None], [])
    eventually(lambda: site.api.get("/groups/billing/history", range="1s")["series"], {"lag": [ORDERS - 615]})


@case
def pages_have_every_record_once_in_time_order(site):
    equal(plain(site.apis[-1].all_records("orders", limit=377)), site.orders[::-1])
    equal(plain(site.api.all_records("orders", order="oldest", limit=1000)), site.orders)
    start, end = (f"@{site.orders[number]['timestamp']}" for number in (1234, 1300))
    equal(plain(site.api.all_records("orders", from_=start, to=end, limit=7)), site.orders[1234:1300])
    equal(plain(site.api.all_records("orders", from_=-2, partition="0,4-5")), [o for o in site.orders[-12:] if o["partition"] in (0, 4, 5)])
    equal(site.api.all_records("orders", from_="2999-01-01"), [])


@case
def searches_find_exactly_the_matching_records(site):
    for params, matches in [
        ({"key": "customer-1"}, lambda n: n % 60 == 1),
        ({"text": "REFUNDED"}, lambda n: n % 97 == 0),
        ({"text": "app"}, lambda n: n % 50 == 0),
        ({"text": ".*"}, lambda n: False),
        ({"header": "source=app", "json": "items[0].sku=A-1"}, lambda n: n % 50 == 0 and n % 13 == 1),
        ({"header": "source: app"}, lambda n: n % 50 == 0),
        ({"key": ""}, lambda n: False),
        ({"header": "source", "json": "id=2999"}, lambda n: n == 2999),
    ]:
        for order in ("oldest", "newest"):
            equal(by_time(site.api.all_records("orders", order=order, limit=9, **params)), [o for n, o in enumerate(site.orders) if matches(n)])


@case
def budget_pauses_a_search_without_losing_matches(site):
    site.create("blobs", partitions=2)
    sizes = random.Random(1).choices([10, 3_000, 300_000], [60, 30, 4], k=400)
    with site.producer({"compression.type": "zstd"}) as producer:
        for number, size in enumerate(sizes):
            producer.produce("blobs", "x" + "é" * size + ("needle" if number % 9 == 0 else ""), str(number), number % 2)
    page = site.api.get("/topics/blobs/records", text="absent", budget="1MiB", order="oldest")
    assert page["stopped"] == "budget" and page["scanned_bytes"] < sum(sizes), page
    for order in ("oldest", "newest"):
        found = site.api.all_records("blobs", text="needle", budget="1MiB", order=order)
        equal(sorted(int(record["key"]) for record in found), list(range(0, 400, 9)))
        equal([record["truncated"] for record in found], [sizes[int(record["key"])] > 10 for record in found])
        assert all("value" in record for record in found), "truncation turned text into binary data"
    largest = sizes.index(300_000)
    equal(site.apis[-1].get(f"/topics/blobs/records/{largest % 2}/{largest // 2}")["value"].count("é"), 300_000)
    last = list(site.api.events("/topics/blobs/records", text="absent"))[-1][1]
    equal((last["stopped"], last["remaining_offsets"], last["scanned_bytes"] > 2 * sum(sizes)), ("end", 0, True))


@case
def transactions_are_hidden_marked_and_traced(site):
    site.create("ledger")

    def seen(**params):
        return [(record["value"], record["transaction"]) for record in site.api.all_records("ledger", order="oldest", **params)]

    with site.producer({"transactional.id": "ledger-writer", "transaction.timeout.ms": 600_000}) as producer:
        producer.init_transactions(TIMEOUT_SECONDS)
        for value, end in (("kept", producer.commit_transaction), ("dropped", producer.abort_transaction), ("pending", producer.flush)):
            producer.begin_transaction()
            producer.produce("ledger", value)
            producer.flush()
            end()
        eventually(lambda: seen(aborted="true"), [("kept", "committed"), ("dropped", "aborted"), ("pending", "open")])
        equal(seen(), [("kept", "committed"), ("pending", "open")])
        equal(json.loads(site.api.download("/topics/ledger/export", to=4))["value"], "kept")
        (state,) = site.api.get("/topics/ledger/producers")["producers"]
        equal((state["transactional_id"], state["transaction_start_offset"]), ("ledger-writer", 4))
        producer.abort_transaction()
    site.commit("ledger-reader", "ledger", {0: 1})
    eventually(lambda: [site.api.get("/groups/ledger-reader")[name] for name in ("lag", "lag_seconds")], [0, 0])
    site.api.get("/topics/ledger/records/0/1", 404)


@case
def exports_are_exact_and_csv_has_no_formulas(site):
    equal(by_time(map(json.loads, site.api.download("/topics/orders/export").splitlines())), site.orders)
    equal([json.loads(line) for line in site.api.download("/topics/hostile/export").splitlines()], site.consume("hostile"))
    rows = list(csv.DictReader(io.StringIO(site.api.download("/topics/hostile/export", format="CSV").removeprefix("\ufeff"), newline="")))
    inert = ["'" + text if text.strip()[0] in "=+-@" else text for text in HOSTILE]
    equal([(row["key"], row["value"], json.loads(row["headers"])[0]["key"]) for row in rows], list(zip(inert, inert, HOSTILE, strict=True)))


@case
def tail_accounts_for_every_new_record_and_ends_with_its_topic(site):
    site.create("tailed", partitions=3)
    with closing(site.api.events("/topics/tailed/tail", limit=10)) as events:
        equal(next(event for _, event in events if not event["offline_partitions"])["records"], [])
        with site.producer() as producer:
            for number in range(500):
                producer.produce("tailed", HOSTILE[10], partition=number % 3)
        count = 0
        while count < 500:
            event = next(events)[1]
            count += sum(record["value"] == HOSTILE[10] for record in event["records"]) + event["skipped_offsets"]
        equal(count, 500)
        site.api.change("DELETE", "/topics/tailed")
        equal(next(event for name, event in events if name == "failure")["status"], 404)


@case
def produced_record_reaches_every_leader_unchanged(site):
    site.api.change("POST", "/topics", b'\xef\xbb\xbf{"topic": "posted",\r\n"partitions": 3}')
    site.cluster.wait_for_full_isr()
    eventually(lambda: site.api.get("/topics/posted")["records"], 0)
    record = {"key_base64": "/wA=", "value": None, "headers": [{"key": "a", "value": None}, {"key": "a", "value": "private"}]}
    for field, wrong in [("timestamp", site.first_ms // 1000), ("value", {"id": 1}), ("headers", {"a": "b"})]:
        assert f"{field}: " in site.api.change("POST", "/topics/posted/records", {**record, field: wrong}, 400)["error"], field
    for partition in range(3):
        site.api.change("POST", "/topics/posted/records", {**record, "partition": partition, "timestamp": site.first_ms + partition})
    equal(by_time(site.consume("posted")), [{**record, "topic": "posted", "partition": n, "offset": 0, "timestamp": site.first_ms + n} for n in range(3)])
    assert "private" not in site.api.node.output(), "a record was logged"


@case
def reset_applies_its_preview_and_undo_restores(site):
    site.commit("replay", "orders", {0: 10, 1: 499})
    path, before = "/groups/replay", {0: 10, 1: 499}
    for params, expected in [
        ({"to": "earliest"}, dict.fromkeys(range(ORDER_PARTITIONS), 0)),
        ({"to": "2999-01-01"}, dict.fromkeys(range(ORDER_PARTITIONS), 500)),
        ({"to": f"@{site.orders[63]['timestamp']}"}, {0: 11, 1: 11, 2: 11, 3: 10, 4: 10, 5: 10}),
        ({"shift": 5}, {0: 15, 1: 500}),
        ({"to": 7, "topic": "orders", "partition": 1}, {0: 10, 1: 7}),
    ]:
        plan = site.api.get(f"{path}/reset-preview", **params)
        equal(site.committed("replay"), before)
        undo = site.apis[-1].change("PUT", f"{path}/offsets", plan)["undo"]
        equal(site.committed("replay"), expected)
        assert "is now" in site.api.change("PUT", f"{path}/offsets", plan, 409)["error"]
        site.api.change("PUT", f"{path}/offsets", undo)
        equal(site.committed("replay"), before)
    eventually(lambda: [row["lag"] for row in site.command_json("group", "list", "--json") if row["group"] == "replay"], [491])
    for protocol in ("classic", "consumer"):
        with site.member("replay", "orders", {"client.id": f"{protocol}-worker", "group.protocol": protocol}):
            assert f"{protocol}-worker at 127.0.0.1" in site.api.change("PUT", f"{path}/offsets", plan, 409)["error"]
            eventually(lambda: [row["client_id"] for row in site.api.get(path)["offsets"]], [f"{protocol}-worker"] * ORDER_PARTITIONS)
            site.api.change("DELETE", path, status=409)
    equal(site.committed("replay"), before)


@case
def share_group_has_lag_and_resets(site):
    with site.speaker() as speaker:
        member, _, assigned = speaker.join(speaker.beat_share, "queue", ["hostile"])
        speaker.acquire("queue", member, 0, next(iter(assigned)), 0)
        eventually(lambda: [one["assignment"] for one in site.api.get("/groups/queue")["member_details"]], [{"hostile": [0]}])
        speaker.beat_share("queue", member, -1)
    site.api.change("PUT", "/groups/queue/offsets", site.api.get("/groups/queue/reset-preview", topic="hostile", to=3))
    eventually(lambda: [(row["type"], row["lag"]) for row in site.api.get("/groups", filter="queue")["groups"]], [("share", len(HOSTILE) - 3)])
    equal([row["lag"] for row in site.command_json("group", "list", "--json") if row["group"] == "queue"], [len(HOSTILE) - 3])


@case
def compacted_topic_is_paged_across_its_gaps(site):
    site.create("profiles", config={"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0"})
    with site.producer() as producer:
        for number in range(5000):
            producer.produce("profiles", str(number), str(number) if number % 1000 == 0 else "busy")

        def survivors():
            producer.produce("profiles", None, "rolls the segment")
            producer.flush()
            return [record["offset"] for record in site.api.get("/topics/profiles/records", to=5000, order="oldest")["records"]]

        eventually(survivors, [0, 1000, 2000, 3000, 4000, 4999])
    equal([record["offset"] for record in site.api.all_records("profiles", to=5000, limit=2)], [4999, 4000, 3000, 2000, 1000, 0])
    equal([record["value"] for record in site.api.all_records("profiles", key="busy")], ["4999"])


@case
def lag_counts_only_records_that_can_be_consumed(site):
    def lag():
        return [(row["lag"], row["lag_seconds"]) for row in site.api.get("/groups", topic="edges")["groups"]]

    site.create("edges", partitions=3)
    with site.producer() as producer:
        for number in range(30):
            producer.produce("edges", "from the future", partition=number % 3, timestamp=int(time.time() + 3000) * 1000)
    # Beyond the end of partition 0, and without an offset in partition 2.
    site.commit("edge-reader", "edges", {0: 99, 1: 2})
    eventually(lag, [(8, 0)])
    site.cluster.run_command("topic", "delete-records", "edges", "--partition", 1, "--before", 10)
    eventually(lag, [(0, 0)])
    site.api.change("DELETE", "/topics/edges")
    site.create("edges", partitions=3)
    eventually(lag, [])


@case
def mistakes_are_explained(site):
    for path, params, status, cause in [
        ("/topic", {}, 404, "no route"),
        ("/topics/absent", {}, 404, "does not exist"),
        ("/groups/absent", {}, 404, "does not exist"),
        ("/topics", {"sort": "size"}, 400, "size_bytes"),
        ("/topics/orders/records", {"keys": "a"}, 400, "unknown parameter"),
        ("/topics/orders/records", {"partition": 6}, 400, "0-5"),
        ("/topics/orders/records", {"limit": 1001}, 400, "1000"),
        ("/topics/orders/records", {"from": "2026-01-01 12:00"}, 400, "zone"),
        ("/topics/orders/records", {"text": "x" * 1025}, 400, "1024"),
        ("/topics/orders/records/-1/0", {}, 404, "does not exist"),
        ("/topics/orders/records", {"from": site.first_ms}, 400, f"@{site.first_ms}"),
        ("/groups/billing/reset-preview", {"to": site.first_ms}, 400, f"@{site.first_ms}"),
        ("/history", {"range": "2d"}, 400, "24h"),
    ]:
        error = site.api.get(path, status, **params)["error"]
        assert cause in error, error
    for method, path, body, status, cause in [
        ("POST", "/topics", {"topic": "orders"}, 409, "exists"),
        ("POST", "/topics/orders/records", {"key": "a"}, 400, "tombstone"),
        ("POST", "/topics/orders/records", {"value": "x" * 2_000_000}, 413, "MESSAGE_TOO_LARGE"),
        ("POST", "/topics/__consumer_offsets/records", {"value": "x"}, 400, "internal"),
        ("PATCH", "/topics/orders/configs", {"retention.ms": "a week"}, 400, "retention.ms"),
        ("PATCH", "/topics/orders/configs", {"retention.msec": None}, 400, "not a topic config"),
        ("POST", "/topics", {"topic": "unlimited", "configs": {"retention.bytes": -7}}, 400, "-1 for no limit"),
        ("DELETE", "/topics/orders?dry_run=true", None, 400, "no dry run"),
        ("PUT", "/groups/billing/offsets", {"offsets": [{"topic": "orders", "partition": 0, "committed_offset": 100, "new_offset": 501}]}, 409, "after its end"),
        ("PUT", "/groups/billing/offsets", {"offsets": [{"topic": "orders", "partition": 0, "committed_offset": 100}]}, 400, "new_offset"),
    ]:
        error = site.api.change(method, path, body, status)["error"]
        assert cause in error, error
    eventually(lambda: site.api.get("/topics/orders")["records"], ORDERS)


@case
def streams_are_limited_and_released(site):
    with ExitStack() as stack:
        statuses = [stack.enter_context(site.api.open("GET", "/api/v1/live")).status for _ in range(70)]
        assert 0 < statuses.count(200) <= 24 and set(statuses) == {200, 429}, statuses
        eventually(lambda: site.api.raw("GET", "/health")[0], 200)
    eventually(lambda: site.api.raw("GET", "/api/v1/topics/orders/records")[0], 200)


@case
def example_of_the_manual_runs(site):
    (script,) = re.findall(r"```sh\n(.*?)```", (ROOT / "bin/docs/api.md").read_text(), re.DOTALL)
    done = subprocess.run(["sh", "-ec", script.replace("127.0.0.1:9644", site.api.address)], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    equal([record["value"] for record in site.consume("greetings")], ["hello"])
