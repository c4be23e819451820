"""The screens of the console, operated as a user would. Actions are verified with Kafka clients."""

import json
import math
import re
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, UTC
from urllib.parse import quote

from browser import SCREENS, tab
from confluent_kafka.admin import ConfigResource
from fixture import HOSTILE, ORDER_PARTITIONS, ORDERS, Cases, numbered, repeating
from playwright.sync_api import expect
from rest import TIMEOUT_SECONDS, equal, eventually
from security_cases import PASSWORD

case = Cases()
# These leave the first node read-only.
disruptive = Cases()
# These run once the cluster has users.
secured = Cases()


def values(orders):
    return [(order["value"],) for order in orders]


def screenshot_under_load(site):
    """The README's image, which needs an idle machine."""
    with ThreadPoolExecutor(1) as pool, tab(site) as view:
        view.load("now?range=1m", SCREENS["Now"][1])
        load = pool.submit(site.cluster.run_command, "perf", "consume", "--tail", "--topic", "events", "--rate", 40, "--duration", 68, "--ceiling", 0)
        time.sleep(66)
        expect(view.figure("Produced")).to_contain_text("MiB/s")
        view.screenshot("now")
        load.result()


@case
def now_and_connections_show_live_traffic(site):
    def produce():
        for number in range(int(60 + 25 * math.sin(time.time() / 4))):
            producer.produce("clicks", "x" * 1000, str(number))
        producer.flush()
        time.sleep(0.1)

    def unexplained_rate():
        """Each record has 1,000 bytes and up to a batch header, however fast the machine is."""
        cluster = site.api.get("/cluster")
        return not 1000 * cluster["records_in_per_second"] < cluster["bytes_in_per_second"] < 1100 * cluster["records_in_per_second"]

    consumer = site.member("analytics", "clicks", {"client.id": "analytics-1", "enable.auto.commit": True})
    with site.producer({"client.id": "storefront"}) as producer, consumer, repeating(produce), tab(site) as view:
        eventually(unexplained_rate, False)
        view.open("now?range=1m")
        for label, pattern in (("Produced", "iB/s"), ("Consumed", "iB/s"), ("Produce p99", "ms"), ("Flush p99", "ms"), ("Disk free", "iB")):
            expect(view.figure(label)).to_contain_text(pattern)
        expect(view.figure("Nodes")).to_have_text(f"{len(site.apis)} of {len(site.apis)}")
        for node in site.cluster.nodes:
            eventually(lambda node=node: len(view.rows(f"Cores of node {node.node_id}", "Core")), site.shards)
        view.shows("clicks-")
        expect(view.field("Throughput").locator("figcaption")).to_contain_text("iB/s")
        view.follow("Core 1")
        view.shows("Node 1, core 1")
        expect(view.page.locator(".chart svg")).to_have_count(6)
        view.open("topics/clicks/traffic")
        expect(view.field("Size").locator("figcaption")).to_contain_text("iB")
        view.open("connections")
        eventually(lambda: [(client, "confluent" in software, "iB/s" in rate) for client, software, rate in view.rows("Connections", "Client ID", "Software", "In")[:1]], [("storefront", True, True)])
        view.open("groups/analytics/members")
        view.has_rows("Members", ["Client", "Address", "Assignment"], [("analytics-1", "127.0.0.1", "clicks: 0, 1, 2, 3, 4, 5")])


@case
def lists_filter_sort_and_page_and_a_link_keeps_that(site):
    def rows(numbers):
        return [(numbered(n), str(1 + n % 7), str(n % 7), "7 d") if n < site.group_count else (numbered(n), "0", "–", "7 d") for n in numbers]

    columns = ["Topic", "Records", "Largest lag", "Retention"]
    ranked = sorted(rows(range(site.topic_count)), key=lambda row: (-int(row[1]), row[0]))
    with tab(site) as view:
        view.open("topics")
        view.field("Filter").fill("events")
        view.has_rows("Topics", columns, sorted(ranked)[:50])
        view.press("Records")
        view.has_rows("Topics", columns, ranked[:50])
        view.press("Next")
        view.shows(f"51–100 of {site.topic_count:,}")
        view.page.reload()
        view.has_rows("Topics", columns, ranked[50:100])
        view.open("groups?filter=service")
        groups = sorted(range(site.group_count), key=lambda n: -(n % 7))[:50]
        view.has_rows("Groups", ["Group", "State", "Lag", "Topics"], [(f"service-{n:04}", "Empty", str(n % 7), numbered(n)) for n in groups])
        view.open("topics/orders/partitions")
        view.has_rows("Partitions", ["Partition", "Start offset", "End offset"], [(str(n), "0", "500") for n in range(ORDER_PARTITIONS)])
        expect(view.figure("Records")).to_have_text(f"{ORDERS:,}")
        view.follow("Producers")
        eventually(lambda: len(view.rows("Producers", "Producer ID")), 5 * ORDER_PARTITIONS)
        view.follow("Groups")
        view.follow("billing")
        view.has_rows("Offsets", ["Committed", "Lag"], [(str(100 + n), str(400 - n)) for n in range(ORDER_PARTITIONS)])
        expect(view.figure("Time lag")).to_have_text(re.compile(r"^[12](\.\d)? h$"))
        view.follow("History")
        expect(view.field("Lag").locator("figcaption")).to_contain_text("2,385")


@case
def records_are_browsed_searched_and_exported(site):
    with tab(site, timezone_id="Asia/Kolkata") as view:
        view.open("topics/orders")
        view.has_rows("Records", ["Value"], values(site.orders[:-51:-1]))
        view.press("Next page")
        view.has_rows("Records", ["Value"], values(site.orders[-51:-101:-1]))
        view.press("Previous page")
        view.has_rows("Records", ["Value"], values(site.orders[:-51:-1]))
        view.field("From").fill(datetime.fromtimestamp(site.orders[700]["timestamp"] / 1000 + 5.5 * 3600, UTC).strftime("%F %T"))
        view.press("Search")
        view.has_rows("Records", ["Value"], values(site.orders[700:750]))
        link = view.page.url.split("#/")[1]
    with tab(site) as view:
        view.open(link)
        view.has_rows("Records", ["Value"], values(site.orders[700:750]))
        view.field("From").fill("yesterday")
        view.press("Search")
        view.shows("is not earliest")
        view.field("From").fill("")
        view.field("Contains").fill("refunded")
        view.press("Search")
        eventually(lambda: sorted(view.rows("Records", "Value")), sorted(values(site.orders[::97])))
        view.screenshot("records")
        view.press("Export")
        with view.page.expect_download() as download:
            view.top.get_by_role("link", name="JSON Lines").click()
        equal(sorted(map(json.loads, download.value.path().read_text().splitlines()), key=lambda order: order["timestamp"]), site.orders[::97])
        view.open("topics/blobs/records?text=absent&budget=1MiB&order=oldest")
        view.shows("used its budget")
        view.press("Continue")
        assert "cursor=" in view.page.url
        # A request that is never passed on stands for a long search.
        held = []
        view.page.route("**/records?*", lambda route: held.append(route))
        view.press("Search")
        with view.page.expect_event("requestfailed", lambda request: "records?" in request.url and "cursor" not in request.url):
            view.press("Cancel")
        view.shows("Stopped with 0 records")
        for route in held:
            route.abort()


@case
def topic_is_created_tailed_resent_to_altered_and_deleted(site):
    def retention():
        (found,) = site.admin.describe_configs([ConfigResource("topic", "drafts")]).values()
        return found.result(TIMEOUT_SECONDS)["retention.ms"].value

    original = '{"id":9007199254740993,\r\n"price":1.10}'
    with tab(site) as view:
        view.open("topics")
        view.press("Create topic")
        view.field("Name").fill("no spaces")
        view.press("Create")
        view.shows("INVALID_TOPIC_EXCEPTION")
        view.field("Name").fill(" drafts ")
        view.field("Partitions").fill("2")
        view.press("Create")
        expect(view.figure("Records")).to_have_text("0")
        view.press("Live tail")
        view.shows("Waiting for new records")
        with site.producer() as producer:
            producer.produce("drafts", original, b"\xff\x00", 1, headers=[("raw", b"\xfe"), ("none", None)])
        view.has_rows("Records", ["Partition", "Key"], [("1", "binary ff 00")])
        view.press("Stop")
        view.press("0")
        view.shows('"id": 9007199254740993, "price": 1.10')
        view.press("Edit and resend")
        view.press("Produce")
        view.shows("Partition 1, offset 1")
        view.press("Edit and resend")
        view.field("Value").fill("edited")
        view.press("Produce")
        view.shows("Partition 1, offset 2")
        first, resent, edited = ({**record, "offset": 0, "timestamp": 0} for record in site.consume("drafts"))
        equal((resent, edited), (first, {**first, "value": "edited"}))
        view.press("Close")
        view.follow("Settings")
        view.press("Edit retention.ms")
        view.field("Value").fill("3600000")
        view.press("Save")
        view.field("Type the topic's name").fill("drafts")
        view.press("Save and delete")
        expect(view.figure("Retention")).to_have_text("1 h")
        eventually(retention, "3600000")
        view.press("Edit retention.ms")
        view.field("Remove the override and inherit 604800000").check()
        view.press("Save")
        expect(view.figure("Retention")).to_have_text("7 d")
        view.press("Delete topic")
        view.press("Delete")
        view.shows("Type drafts to confirm")
        view.field("Type the topic's name").fill("drafts")
        view.press("Delete")
        eventually(lambda: ("drafts", 0) in site.cluster.metadata().partitions, False)


@case
def offsets_are_previewed_reset_and_restored(site):
    before = {partition: 480 + partition for partition in range(ORDER_PARTITIONS)}
    site.commit("fulfilment", "orders", before)
    with tab(site, color_scheme="dark") as view:
        view.open("groups/fulfilment")
        view.press("Reset offsets")
        view.field("Reset to").select_option("offset")
        view.field("Value").fill("250")
        with site.member("fulfilment", "orders", {"client.id": "packer"}):
            view.press("Preview")
            view.shows("active members first: packer at 127.0.0.1")
        eventually(lambda: site.api.get("/groups/fulfilment")["members"], 0)
        view.press("Preview")
        view.shows("Reset 6 partitions")
        view.has_rows("Preview", ["End offset", "Now", "New", "Difference"], [("500", str(now), "250", str(250 - now)) for now in before.values()])
        expect(view.figure("State")).to_have_text("Empty")
        view.screenshot("reset")
        equal(site.committed("fulfilment"), before)
        view.press("Reset 6 partitions")
        view.shows("Undo last reset")
        equal(site.committed("fulfilment"), dict.fromkeys(before, 250))
        view.page.reload()
        view.press("Undo last reset")
        view.press("Undo")
        eventually(lambda: site.committed("fulfilment"), before)
        view.press("Delete group")
        view.press("Delete")
        eventually(lambda: site.committed("fulfilment"), {})


@case
def hostile_names_and_records_stay_text(site):
    shown = [text.replace("\u202e", "\\u202e") for text in HOSTILE]
    with tab(site) as view, site.member(HOSTILE[0], "hostile", {"client.id": HOSTILE[1]}):
        view.open("topics/hostile/records?order=oldest")
        view.has_rows("Records", ["Key", "Value"], list(zip(shown, shown, strict=True)))
        for offset, text in enumerate(shown):
            view.open(f"topics/hostile/records?record=0/{offset}")
            view.has_rows("Headers", ["Header", "Value"], [(text, text)])
            view.open("topics/hostile/groups")
            view.follow(" ".join(text.split()))
            expect(view.figure("Lag")).to_have_text("2")
            equal(view.page.text_content("h1"), text)
        markup = quote(HOSTILE[0], safe="")
        for link, text in [
            (f"groups/{markup}/members", HOSTILE[1]),
            ("connections?filter=script", HOSTILE[1]),
            (f"topics/{markup}", f"topic {HOSTILE[0]} does not exist"),
            (f"access/check?principal={markup}&operation=read&resource_type=cluster", f"User:{HOSTILE[0]}"),
            ("%E0%A4%A", "No such page"),
        ]:
            view.open(link)
            view.shows(text)
            equal(view.page.locator("main img, main script").count(), 0)


@case
def avro_record_is_decoded_edited_and_resent(site):
    def encoded(text):
        return bytes([0, 0, 0, 0, 7, 2 * len(text)]) + text.encode()

    schema, markup = {"type": "record", "name": "Note", "fields": [{"name": "text", "type": "string"}]}, "<img src=x>"
    key = {"keytype": "SCHEMA", "subject": "notes-value", "version": 1}
    site.create("_schemas", config={"cleanup.policy": "compact"})
    site.create("notes")
    with site.producer() as producer:
        producer.produce("_schemas", json.dumps({**key, "id": 7, "schema": json.dumps(schema)}), json.dumps(key))
        producer.produce("notes", encoded(markup))
    eventually(lambda: ["value_decoded" in record for record in site.api.all_records("notes")], [True])
    with tab(site) as view:
        view.open("topics/notes/records")
        view.has_rows("Records", ["Value"], [(f'avro 7 {{"text":"{markup}"}}',)])
        view.press("0")
        view.press("Edit and resend")
        for value, outcome in [('{"txet": "a"}', "does not match schema ID 7"), ('{"text": "b"}', "Partition 0, offset 1")]:
            view.field("Value").fill(value)
            view.press("Produce")
            view.shows(outcome)
    equal(site.consume("notes")[1]["value"].encode(), encoded("b"))


@case
def schemas_are_registered_compared_and_used_for_producing(site):
    def schema(*fields):
        return json.dumps({"type": "record", "name": "Payment", "fields": [{"name": "cents", "type": "long"}, *fields]})

    site.create("payments")
    with tab(site) as view:
        view.open("schemas")
        view.press("Register schema")
        view.field("Subject").fill("payments-value")
        view.field("Schema").fill(schema())
        view.press("Register")
        view.press("New version")
        for default, outcome in (({}, "cannot read the data of version 1"), ({"default": "EUR"}, "Versions2")):
            view.field("Schema").fill(schema({"name": "currency", "type": "string", **default}))
            view.press("Register")
            view.shows(outcome)
        view.field("Changes since").select_option("1")
        expect(view.page.locator("ins", has_text="currency")).to_have_count(1)
        expect(view.page.locator("del")).to_have_count(0)
        view.screenshot("schemas")
        view.follow("Schemas")
        view.press("Register schema")
        for label, value in (("Subject", "shop/all.avsc"), ("Schema", '["null", "Payment"]'), ("References", "Payment = payments-value:1\n")):
            view.field(label).fill(value)
        view.press("Register")
        view.follow("Payment (version 1)")
        view.shows('"name": "cents"')
        view.open("topics/payments")
        view.press("Produce record")
        view.field("Key format").select_option("long")
        view.field("Key").fill("1")
        view.field("Value").fill('{"cents": 4711}')
        view.press("Produce")
        view.shows("Partition 0, offset 0")
        view.has_rows("Records", ["Key"], [("1",)])
        view.open("topics/payments/records?text=4711")
        view.has_rows("Records", ["Key"], [("binary 00 00 00 00 00 00 00 01",)])
        view.press("Expand")
        view.shows('"currency": "EUR"')
        view.press("Copy")
        view.field("Contains").fill("")
        view.page.keyboard.press("Control+V")
        expect(view.field("Contains")).to_have_value('{"cents":4711,"currency":"EUR"}')


@case
def topic_is_resized_and_trimmed_and_its_long_name_hides_nothing(site):
    name = "com.example.billing.invoice-service.v2-KSTREAM-AGGREGATE-STATE-STORE-0000000003-changelog"
    site.create(name, config={"min.insync.replicas": "1"})
    with site.producer() as producer:
        for number in range(9):
            producer.produce(name, str(number))
    site.commit(name, name, {0: 1})
    with tab(site, viewport={"width": 1366, "height": 850}) as view:
        view.open(f"topics/{name}/partitions")
        view.press("Delete records")
        view.field("Before").fill("5")
        view.press("Preview")
        view.shows("This deletes 5 records")
        view.field("Type the topic's name").fill(name)
        view.press("Delete")
        view.press("Change replication")
        view.field("Replication factor").fill("1")
        view.press("Save")
        view.shows("1 replica each")
        view.press("Add partitions")
        view.field("New total").fill("2")
        view.press("Add")
        view.has_rows("Partitions", ["Start offset", "End offset"], [("5", "9"), ("0", "0")])
        for screen in ("connections", "topics?filter=kstream", "groups?filter=kstream"):
            view.load(screen, "td")
            equal(view.page.locator("td, .scroll").evaluate_all("all => all.filter(one => one.scrollWidth > one.clientWidth).length"), 0)
        view.shows("4 deleted unread")
        view.open(f"groups/{name}/topics")
        view.press("Delete offsets")
        view.press("Delete")
        eventually(lambda: site.committed(name), {})
    site.api.change("DELETE", f"/topics/{name}")


@case
def live_tail_releases_its_connection_while_hidden(site):
    set_hidden = "value => { Object.defineProperty(document, 'hidden', {value, configurable: true}); document.dispatchEvent(new Event('visibilitychange')) }"
    with tab(site) as view:
        view.open("topics/orders/records?live=true")
        view.shows("Waiting for new records")
        with view.page.expect_event("requestfailed", lambda request: "/tail" in request.url):
            view.page.evaluate(set_hidden, True)
        view.page.evaluate(set_hidden, False)
        view.shows("while this tab was hidden")


@case
def screens_fit_a_phone_in_dark_mode(site):
    with tab(site, viewport={"width": 360, "height": 740}, color_scheme="dark", has_touch=True) as view:
        for name, screen in SCREENS.items():
            view.load(*screen)
            equal((name, view.page.evaluate("document.documentElement.scrollWidth")), (name, 360))
            edges = view.page.locator("td.wide, td.wrap ~ td, .tabs a").evaluate_all("all => all.map(one => one.getBoundingClientRect().right)")
            assert max(edges, default=0) <= 360, name
        expect(view.page.locator("body")).to_have_css("background-color", "rgb(14, 20, 27)")
        view.press("Theme")
        view.page.reload()
        expect(view.page.locator("body")).to_have_css("background-color", "rgb(245, 247, 249)")


@case
def keyboard_reaches_a_record_and_keeps_its_place(site):
    def tab_to(text):
        for _ in range(60):
            keyboard.press("Tab")
            if view.page.evaluate("document.activeElement.textContent") == text:
                return
        raise AssertionError(f"Tab does not reach {text}")

    with tab(site) as view:
        keyboard = view.page.keyboard
        view.load(*SCREENS["Topics"])
        keyboard.type("/orders")
        view.has_rows("Topics", ["Topic"], [("orders",)])
        tab_to("orders")
        for _ in range(2):
            view.page.wait_for_event("requestfinished", lambda request: "/topics?" in request.url)
        keyboard.press("Enter")
        view.shows("Next page")
        tab_to("499")
        keyboard.press("Enter")
        view.shows('"id": 2999')
        keyboard.press("Escape")
        expect(view.page.locator(":focus")).to_have_text("499")


@disruptive
def at_risk_follows_failures_and_recovery(site):
    with tab(site) as view:
        view.open("risks")
        view.page.wait_for_selector(SCREENS["At risk"][1])
        outage = view.page.locator(".risk", has_text=re.compile("offline|under-replicated|below min|cannot serve|quorum"))
        expect(outage).to_have_count(0)
        if len(site.apis) > 1:
            site.cluster.run_command("partition", "move", "hostile", "--to", 3)
            eventually(lambda: site.api.get("/topics/hostile")["partition_details"][0]["replicas"], [3])
            count = len(site.cluster.metadata().partitions)
            site.cluster.nodes[2].kill()
            view.shows(f"{count - 1} partitions are under-replicated")
            view.shows("Node 3 is offline since")
            expect(outage.filter(has_text="Node 3 is offline")).to_contain_text("too few for 3 replicas")
            expect(outage.first).to_contain_text(re.compile("1 partition is offline.*Start node 3.*hostile-0"))
            view.screenshot("risks")
            equal((site.api.get("/topics/hostile")["records"], site.api.get("/groups/__proto__")["lag"]), (None, None))
            equal(site.api.get("/topics/hostile/records")["offline_partitions"], [0])
            site.api.get("/topics/hostile/export", 503)
            equal(len(site.api.all_records("orders", limit=1000)), ORDERS)
            view.open("now")
            view.shows("The charts are partial")
            expect(view.figure("Nodes").locator(".critical")).to_have_text("2 of 3")
            expect(view.figure("Offline partitions")).to_have_text("1")
            expect(view.figure("Under-replicated")).to_have_text(f"{count - 1:,}")
            view.has_rows("Nodes", ["Node"], [("Node 3",), ("Node 1",), ("Node 2",)])
            expect(view.field("Throughput").locator("path.outage")).to_have_count(1)
            view.open("nodes")
            view.shows("since")
            view.screenshot("nodes")
            view.open("risks")
            site.cluster.nodes[1].kill()
            expect(outage.first).to_contain_text("cannot reach a majority")
            site.cluster.launch()
            expect(outage).to_have_count(0)
            site.cluster.wait_for_full_isr()
        site.api.node.kill()
        view.shows("Cannot reach the broker")
        expect(view.page.locator(".notice.good")).to_have_count(0)
        site.restart(site.api.node, "--console", "read-only")
    with tab(site) as view:
        for screen in ("Topics", "Topic", "Group", "Access"):
            view.load(*SCREENS[screen])
            view.shows("read-only")
            expect(view.page.get_by_role("button", name=re.compile("Create|Delete|Produce|Reset|Add"))).to_have_count(0)


def sign_in(view, user, password=PASSWORD):
    view.field("Password").fill(password)
    view.field("User").fill(user)
    view.press("Sign in")


@secured
def access_is_granted_explained_and_enforced(site):
    with tab(site) as view:
        view.open("access/users")
        sign_in(view, "admin", "wrong")
        view.shows("wrong user name or password")
        sign_in(view, "admin")
        view.has_rows("Users", ["User"], [("adminsuperuser",), ("reporting",)])
        view.press("Create user")
        for label, value in (("User", "new/user"), ("Password", PASSWORD), ("Repeat the password", PASSWORD)):
            view.field(label).fill(value)
        view.press("Save")
        view.page.get_by_role("row", name="new/user").get_by_role("button", name="Delete").click()
        view.press("Delete")
        view.has_rows("Users", ["User"], [("adminsuperuser",), ("reporting",)])
        view.follow("Quotas")
        view.has_rows("Quotas", ["Applies to", "Limits"], [("user reporting", "consumer_byte_rate: 2 MiB/s")])
        view.follow("ACLs")
        view.press("Add ACL")
        for button in ("Add", "Check"):
            view.field("User").fill(HOSTILE[0])
            view.field("Resource name").fill("clicks")
            view.press(button)
            view.shows(f"User:{HOSTILE[0]}")
            if button == "Add":
                view.follow("Check")
        view.has_rows("Deciding ACL", ["Permission", "Operation", "Resource"], [("allow", "read", "clicks")])
        view.open("access/acls?filter=clicks")
        view.press("Remove")
        view.press("Remove")
        view.shows("Nothing matches")
        view.page.go_back()
        view.shows("no ACL allows")
        view.press("Sign out")
        view.shows("Sign in")
        view.open("")
        sign_in(view, "reporting")
        view.has_rows("Topics", ["Topic"], [("orders",)])
        expect(view.page.locator(".sidebar nav a")).to_have_text(["Topics", "Groups", "Schemas"])
        view.follow("orders")
        view.shows("Next page")
        expect(view.page.get_by_role("button", name=re.compile("Delete|Produce"))).to_have_count(0)
