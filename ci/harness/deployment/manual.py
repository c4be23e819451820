"""Runs the code blocks of the manual as written. A case supplies only what the surrounding prose tells the reader to do."""

import argparse
import json
import re
import shutil
import signal
import sys
import tempfile
from functools import partial
from pathlib import Path

import broker
import manual_text
import old_release
from image import enter_namespace, run
from manual_load import check_records, producing
from manual_site import NAMES, Machine, Site, wait_for
from paths import HARNESS_PYTHONPATH, MILLRACE, ROOT
from report_lines import Lines, demand

PAGES = manual_text.pages(ROOT)
STEPS = [step for page, text in PAGES.items() for step in manual_text.steps(page, text)]
# Not run here: builds and test runs, the package (see package.py), benchmarks, whose outcome depends on timing,
# the configurations of log shippers and Kerberos, and the pages of the steps `api`, `alerts`, `chart`, `container` and `registry`.
EXEMPT_PAGES = {"ci/README.md", "bin/docs/api.md", "bin/docs/containers.md", "bin/docs/http.md", "bin/docs/kerberos.md", "bin/docs/kubernetes.md", "bin/docs/log-shippers.md", "bin/docs/schemas.md", "bin/docs/monitoring.md", "bin/docs/package.md", "perf/README.md"}
PLAINTEXT = {"bootstrap.servers": ",".join(f"{name}:9092" for name in NAMES[:3])}
# Stands in for a container's published port.
PUBLISH = 'import socket, identity; identity.forward(socket.create_server(("", 19191)), ("127.0.0.1", 9191))'
# ci/e2e/test_migration.py runs the numbered sections.
used = {step for step in STEPS if step.page == "bin/docs/migrating.md" and step.section[0].isdigit()}


def section(page, heading):
    path = page if page.endswith(".md") else f"bin/docs/{page}.md"
    found = [step for step in STEPS if (step.page, step.section) == (path, heading) and not step.text.startswith("cargo ")]
    demand(found, f"{path} has no code under {heading!r}")
    used.update(found)
    return [step.text for step in found]


def only(page, heading):
    (text,) = section(page, heading)
    return text


def start_all(nodes, command):
    for node in nodes:
        node.start(command)
    for node in nodes:
        node.wait_until_serving()


def wait_until_healthy(admin):
    admin.run(only("machines", "Replacing a disk or a machine"))


def wait_for_stop_permit(admin, node_id, has_plaintext=True):
    """Runs the command of a rolling restart up to the restart, which is left to the caller."""
    command = only("restarts", "Rolling restarts").replace("may-stop 1", f"may-stop {node_id}")
    (admin.bin / "systemctl").write_text("#!/bin/sh\necho restarted\n")
    (admin.bin / "systemctl").chmod(0o755)
    printed = admin.run(command if has_plaintext else command.replace("--bootstrap one.example:9092,two.example:9092", ""))
    demand(printed.endswith("restarted\n"), f"node {node_id} may not stop: {printed}")


def create_orders(admin):
    admin.run("millrace topic create orders -b one.example:9092 --partitions 6 --replication-factor 3 --config min.insync.replicas=2")


def bootstrap(nodes, admin):
    start_all(nodes, only("cluster", "On three machines"))
    wait_until_healthy(admin)
    create_orders(admin)


def voters(admin):
    return re.search(r"voters +(\S+)", admin.run("millrace cluster status -b one.example:9092"))[1]


def issue_certificates(admin, nodes):
    admin.run(only("certificates", "A CA"))
    admin.run(only("certificates", "A certificate for each broker"))
    for node in nodes:
        admin.copy_to(node, f"{node.name}/server.pem", f"{node.name}/server.key", "ca.pem")


def first_steps(one, *_):
    one.serve("millrace serve")
    demand(one.run(only("README.md", "First records")) == "hello\n", "the record was not printed")
    producer, consumer = section("commands", "First programs")
    (one.home / "producer.py").write_text(producer)
    (one.home / "consumer.py").write_text(consumer)
    one.run("python producer.py")
    one.start("python -u consumer.py")
    one.wait_for_output("value9")
    demand(one.output().count("Received message") == 11, one.output())


def command_examples(one, *_):
    one.serve("millrace serve")
    printed = one.run(only("commands", "Examples"))
    demand('"ann"' in printed and '"bob"' in printed, printed)


def exactly_once(one, *_):
    """The program is killed after each round of input, whether or not its last transaction has ended."""
    one.serve("millrace serve --set group.initial.rebalance.delay.ms=0")
    one.run("millrace topic create orders invoices --partitions 3")
    # A killed member holds its partitions until its session ends.
    program = only("exactly-once", "Exactly-once processing").replace('"group.id"', '"session.timeout.ms": 6000, "group.id"')
    (one.home / "billing.py").write_text(program)
    output = "millrace consume invoices --isolation read_committed --exit-at-end"
    for first in (1000, 2000, 3000):
        one.run(f"seq -f 'order%g' {first} {first + 999} | millrace produce orders")
        one.run(f"python billing.py & until {output} | grep -c ORDER{first}; do kill -0 $!; done; kill -9 $!")
    one.start("python billing.py")
    wait_for("the group to catch up", lambda: json.loads(one.run("millrace group list --json"))["lag"] == 0)
    wait_for("the output", lambda: len(one.run(output).split()) >= 3000)
    demand(sorted(one.run(output).split()) == [f"ORDER{number}" for number in range(1000, 4000)], "records are missing or repeated")


def share_group_settings(one, *_):
    one.serve("millrace serve")
    one.run(only("groups", "Consumer groups or share groups"))
    one.run("\n".join(section("groups", "Dead letter queues")))
    described = one.run("kafka-configs.sh --bootstrap-server localhost:9092 --describe --entity-type groups --entity-name workers")
    demand("share.delivery.count.limit=10" in described and "errors.deadletterqueue.topic.name=dlq.jobs" in described, described)
    one.run(only("streams", "Settings"))
    described = one.run("kafka-configs.sh --bootstrap-server localhost:9092 --describe --entity-type groups --entity-name wordcount")
    demand("streams.num.standby.replicas=1" in described, described)


def configuration(one, *_):
    (one.home / "millrace.toml").write_text(only("configuration", "Configuration"))
    one.serve("millrace serve --config millrace.toml")
    one.run("echo record | millrace produce absent", code=1)
    one.stop()
    (one.home / "server.properties").write_text("node.id=1\nlisteners=PLAINTEXT://:9095\nlog.dirs=/srv/millrace\n")
    one.serve(only("configuration", "server.properties"))
    one.run("echo record | millrace produce topic1 -b one.example:9095")
    one.stop()
    demand("flush" in one.run(only("sizing", "Measuring a machine")), "the flush latency is not shown")


def verify_and_repair(one, *_):
    one.serve("millrace serve --data-dir /srv/millrace")
    one.run("seq 1200 | millrace produce topic1; echo marker | millrace produce topic1; seq 50 | millrace produce topic1")
    one.stop()
    check, drop_corrupt = section("corruption", "Checking and repairing")
    one.run(check)
    (segment,) = (one.srv / "millrace/topics/topic1-0").glob("*.log")
    segment.write_bytes(segment.read_bytes().replace(b"marker", b"market"))
    report = one.run("millrace log verify /srv/millrace", code=1)
    demand("topic1-0" in report and "offset 1200" in report, report)
    one.run(drop_corrupt)
    one.serve("millrace serve --data-dir /srv/millrace")
    demand(len(one.run("millrace consume topic1 --exit-at-end").splitlines()) == 1250, "intact records are missing")


def several_disks(one: Machine, *_: Machine) -> None:
    one.serve(only("disks", "Several disks"))
    one.run("echo record | millrace produce topic1")
    report = one.run(only("disks", "Moving a replica"))
    demand("Successfully started moving log directory" in report and "/srv/disk1" in report, report)
    wait_for("the move", (one.srv / "disk2/topics/topic1-0").is_dir)
    demand(one.run("millrace consume topic1 --exit-at-end") == "record\n", "the moved record is missing")


def adopt(binary, one, *_):
    kafka = broker.Kafka("manual-kafka")
    try:
        kafka.start()
        run("sh", "-c", f'echo record | "$0" produce topic1 -b {kafka.bootstrap}', binary)
        kafka.stop()
        shutil.copytree(kafka.data_dir / "log", "/var/lib/kafka/data", dirs_exist_ok=True)
        shutil.copy(kafka.properties, one.home / "server.properties")
    finally:
        kafka.remove()
    one.run(only("migrating", "Adopting a stopped cluster"))
    one.serve("millrace serve --data-dir /srv/millrace")
    demand(one.run("millrace consume topic1 --exit-at-end") == "record\n", "the adopted record is missing")


def security(one, _two, _three, admin):
    issue_certificates(admin, [one])
    for machine in (one, admin):
        (machine.home / "secret").write_text("admin's password\n")
    (admin.home / "app.secret").write_text("app's password\n")
    serve, add_user = section("security", "Security")
    one.serve(serve)
    admin.run(add_user)
    as_app = "--user app --password-file app.secret"
    admin.run("millrace topic create orders")
    admin.run(f"echo record | millrace produce orders {as_app}", code=1)
    admin.run(only("security", "ACLs"))
    admin.run(f"echo record | millrace produce orders {as_app}")
    admin.run("\n".join(section("streams", "Permissions")))
    for resource in ("--topic='*'", "--group='*'", "--transactional-id='*'", "--cluster"):
        admin.run(f"millrace acl add ANONYMOUS --operation all {resource}")
    admin.run(only("security", "The first user"))
    demand("ANONYMOUS" not in admin.run("millrace acl list"), "anonymous clients still have ACLs")
    admin.run(only("security", "Quotas"))
    demand("app" in admin.run("millrace quota list"), "the quota is not listed")

    add_ann, properties = section("commands", "Authentication")
    (admin.home / "ann.txt").write_text("...\n")
    admin.run(add_ann)
    (admin.home / "ann.properties").write_text(properties)
    admin.run("millrace acl add ann --topic orders --operation describe")
    listed = admin.run("kafka-topics.sh --bootstrap-server one.example:9092 --command-config ann.properties --list")
    demand(listed.split() == ["orders"], listed)

    (admin.home / "admin.properties").write_text(properties.replace('"ann"', '"admin"').replace("...", "admin's password"))
    admin.run(only("certificates", "A certificate for each broker"))
    admin.run("mkdir -p /etc/millrace; cat one.example/server.key one.example/server.pem > /etc/millrace/new.pem")
    admin.run(only("security", "Certificates"))
    served = "openssl s_client -connect one.example:9092 < /dev/null | openssl x509"
    admin.run(f'until [ "$({served})" = "$(cat one.example/server.pem)" ]; do sleep 0.2; done')


def commit_offsets(admin):
    admin.run("millrace topic create invoices; millrace group reset-offsets billing --topic invoices --to-earliest --execute")


def oauth(one, _two, _three, admin):
    issue_certificates(admin, [one])
    one.serve(only("security", "SASL authentication"))
    refusal = admin.run("MILLRACE_PASSWORD=x millrace topic list -b one.example:9092 --tls-ca ca.pem --user ann 2>&1", code=1)
    demand("OAUTHBEARER" in refusal, refusal)


def mutual_tls(one, _two, _three, admin):
    issue_certificates(admin, [one])
    issue, serve, properties, commands = section("certificates", "Client certificates (mTLS)")
    admin.run(issue)
    one.serve(serve)
    (admin.home / "app.properties").write_text(properties)
    demand(admin.run(commands).splitlines()[-1] == "orders", "Kafka's tool does not list the topic")
    admin.run("millrace topic list -b one.example:9093 --tls-ca ca.pem", code=1)
    files = {"ssl.ca.location": "ca.pem", "ssl.certificate.location": "app.pem", "ssl.key.location": "app.key"}
    settings = {"bootstrap.servers": "one.example:9093", "security.protocol": "SSL"}
    settings.update({name: str(admin.home / file) for name, file in files.items()})
    acknowledged = []
    with producing(settings, acknowledged):
        pass
    check_records(settings, acknowledged)


def local_cluster(one, *_):
    one.start(only("cluster", "On one machine, to try it out"))
    one.run("until millrace cluster status -b 127.0.0.1:9094; do sleep 0.2; done")
    one.stop(signal.SIGINT)


def inter_node_certificates(one, two, three, admin):
    issue, serve = section("cluster", "Certificates")
    admin.run(issue)
    for node in (one, two, three):
        admin.copy_to(node, f"certs/{node.name}.pem")
    start_all((one, two, three), serve)
    wait_until_healthy(admin)
    demand(voters(admin) == "1,2,3", "the quorum is incomplete")


def from_one_node_to_three(one, two, three, admin):
    one.serve("millrace serve")
    one.run("echo record | millrace produce topic1")
    commit_offsets(one)
    one.stop()
    existing, new = section("cluster", "From one node to three")
    one.serve(existing)
    start_all((two, three), new)
    admin.run("until millrace cluster status -b one.example:9092 | grep 'voters  *1,2,3'; do sleep 0.2; done")
    wait_until_healthy(admin)
    one.stop()
    one.serve(only("cluster", "On three machines"))
    wait_until_healthy(admin)
    admin.run("until millrace topic describe topic1 --all -b one.example:9092 | grep 'min.insync.replicas[ =]*2'; do sleep 0.2; done")
    demand(admin.run("millrace consume topic1 -b three.example:9092 --exit-at-end") == "record\n", "the record is missing")


def published_ports(one, two, three, admin):
    serve = only("machines", "New addresses")
    for node in (one, two, three):
        node.start(f"env PYTHONPATH={HARNESS_PYTHONPATH} python -c '{PUBLISH}'")
        node.start(serve.replace("-advertise one.example", f"-advertise {node.name}"))
    wait_until_healthy(admin)
    demand(voters(admin) == "1,2,3", "the quorum is incomplete")


def replace_disks_and_a_machine(one, two, three, four):
    bootstrap((one, two, three), four)
    acknowledged = []
    with producing(PLAINTEXT, acknowledged):
        for node in (one, two):
            node.power_off()
            shutil.rmtree(node.home / "data")
            node.serve(only("cluster", "On three machines"))
            wait_until_healthy(four)
        three.power_off()
        four.serve(only("machines", "A new machine"))
        wait_until_healthy(four)
    demand(voters(four) == "1,2,3", "the quorum has changed")
    check_records(PLAINTEXT, acknowledged)


def add_remove_and_replace_nodes(one, two, three, four):
    bootstrap((one, two, three), four)
    serve, show_progress = section("nodes", "Adding a node")
    acknowledged = []
    with producing(PLAINTEXT, acknowledged):
        four.serve(serve)
        wait_for("the rebalance", lambda: one.run(show_progress) == "No partition is being reassigned.\n")
        one.run(only("nodes", "Reassigning partitions"))
        one.run(only("nodes", "Removing a node"))
        two.stop()
        shutil.rmtree(two.home / "data")
        two.serve(serve)
        three.power_off()
        one.run(only("nodes", "Replacing a node"))
        wait_until_healthy(one)
        wait_for_stop_permit(one, 1)
    demand(voters(one) == "1,4,5", f"the voters are {voters(one)}")
    check_records(PLAINTEXT, acknowledged)


def recover_a_lost_quorum(one, two, three, admin):
    nodes, acknowledged = (one, two, three), []
    bootstrap(nodes, admin)
    with producing(PLAINTEXT, acknowledged):
        pass
    for node in nodes:
        node.power_off()
    for node in (one, three):
        shutil.rmtree(node.home / "data")
    for command in section("nodes", "Recovering a lost quorum"):
        two.run(command)
    for node in (two, one, three):
        node.serve(only("cluster", "On three machines"))
    wait_until_healthy(admin)
    check_records(PLAINTEXT, acknowledged)


def secure_a_running_cluster(one, two, three, admin):
    nodes, acknowledged = (one, two, three), []
    bootstrap(nodes, admin)
    issue_certificates(admin, nodes)
    admin.run(only("securing", "1. Create certificates and a password"))
    serve = only("securing", "2. Add the secure listener")
    add_users, list_clients = section("securing", "3. Create users and move the clients")
    with producing(PLAINTEXT, acknowledged):
        for node_id, node in enumerate(nodes, 1):
            admin.copy_to(node, "secret", f"certs/{node.name}.pem")
            wait_for_stop_permit(admin, node_id)
            node.stop()
            node.serve(serve)
        wait_until_healthy(admin)
        admin.run(add_users)
        demand(any("10.77.0.254" in node.run(list_clients) for node in nodes), "the plaintext client is not listed")
    secure = {
        "bootstrap.servers": PLAINTEXT["bootstrap.servers"].replace("9092", "9093"),
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": str(admin.home / "ca.pem"),
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": "app",
        "sasl.password": (admin.home / "app.secret").read_text().strip(),
    }
    serve = only("securing", "4. Remove the plaintext listener")
    with producing(secure, acknowledged):
        for node_id, node in enumerate(nodes, 1):
            wait_for_stop_permit(admin, node_id, has_plaintext=False)
            node.stop()
            node.serve(serve)
        admin.run("until millrace cluster status; do sleep 1; done")
    check_records(secure, acknowledged)
    admin.run("millrace topic delete orders --user app --password-file app.secret", code=1)
    demand("ANONYMOUS" not in admin.run("millrace acl list"), "anonymous clients still have ACLs")
    for node in nodes:
        demand(":9092" not in node.run("ss -tln"), f"{node.name} still has its plaintext listener")


def upgrade_and_roll_back(binary, one, two, three, admin):
    nodes, acknowledged, previous = (one, two, three), [], old_release.binary()
    for node in nodes:
        node.install(previous)
    bootstrap(nodes, admin)
    finalize, with_kafkas_tool = section("upgrading", "Finalizing")
    with producing(PLAINTEXT, acknowledged):
        for release in (binary, previous, binary):
            for node_id, node in enumerate(nodes, 1):
                wait_for_stop_permit(admin, node_id)
                node.stop()
                node.install(release)
                node.serve(only("cluster", "On three machines"))
        wait_until_healthy(admin)
        admin.run(finalize)
        admin.run(with_kafkas_tool)
    check_records(PLAINTEXT, acknowledged)
    three.stop()
    three.install(previous)
    three.start(only("cluster", "On three machines"))
    demand(three.wait_for_exit() == 1 and "newer" in three.output(), three.output())


def backup_and_restore(one, two, three, admin):
    nodes, backed_up = (one, two, three), []
    for node in nodes:
        node.env["MILLRACE_DATA_DIR"] = "/srv/millrace"
    serve = only("cluster", "On three machines")
    bootstrap(nodes, admin)
    with producing(PLAINTEXT, backed_up):
        pass
    acknowledged = list(backed_up)
    with producing(PLAINTEXT, acknowledged):
        for node_id, node in enumerate(nodes, 1):
            wait_for_stop_permit(admin, node_id)
            node.stop()
            node.run(only("backup", "Taking a backup"))
            node.serve(serve)
        wait_until_healthy(admin)

    restore = only("backup", "Restoring a single broker or a whole cluster")
    two.run(f"{restore} || echo rejected")
    demand(not (two.srv / "millrace.old").exists(), "the directory of a running broker was moved")
    two.stop()
    two.run(restore)
    two.start(serve)
    demand(two.wait_for_exit() == 1 and "/srv/millrace/meta/metadata" in two.output(), two.output())
    two.run(only("backup", "Restoring one node"))
    two.serve(serve)
    wait_until_healthy(admin)
    check_records(PLAINTEXT, acknowledged)

    admin.run("millrace topic delete orders -b one.example:9092")
    for node in nodes:
        node.stop()
    shutil.rmtree(two.srv / "millrace.old")
    for node in nodes:
        node.run(restore)
    start_all(nodes, serve)
    wait_until_healthy(admin)
    check_records(PLAINTEXT, backed_up)
    with producing(PLAINTEXT, []):
        pass


def tiered_storage(one, *_):
    serve, use = section("tiered-storage", "A first try")
    one.serve(serve)
    one.run(use)
    one.run("until millrace tier status --json | grep '\"remote_bytes\":[1-9]'; do sleep 1; done")
    one.stop()
    shutil.rmtree(one.home / "data")
    one.serve(serve)
    one.run(only("tiered-storage", "Restoring a lost cluster"))
    demand(one.run("millrace consume orders --exit-at-end") == "hello\n", "the record was not restored")
    one.stop()
    # The example's server does not exist, so the flag replaces its bucket.
    (one.home / "millrace.toml").write_text(only("tiered-storage", "With S3 or Google Cloud Storage"))
    one.serve(f"{serve} --config millrace.toml")


def names_exist(binary, one, *_):
    """Covers what is not run: commands in prose and on exempt pages, and the names of metrics."""
    commands = {command for text in PAGES.values() for command in manual_text.millrace_commands(text)}
    unknown = {command: errors for command in commands if (errors := manual_text.usage_errors(binary, command))}
    demand(commands and not unknown, f"unknown subcommands or flags: {unknown}")
    one.serve("millrace serve --data-dir /srv/disk1 --data-dir /srv/disk2 --tier-url file:///srv/bucket")
    one.run("echo record | millrace produce topic1")
    one.wait_for_output("admin on")
    fetch = 'import urllib.request; print(urllib.request.urlopen("http://127.0.0.1:9644/metrics").read().decode())'
    families = set(re.findall(r"^# TYPE (\S+)", one.run(f"python -c '{fetch}'"), re.MULTILINE))
    named = {name for text in PAGES.values() for name in re.findall(r"`(millrace_\w+)`", text)}
    crates = re.findall(r'^name = "(millrace-.+)"', (ROOT / "Cargo.lock").read_text(), re.MULTILINE)
    named -= {name.replace("-", "_") for name in crates}  # Log filters name crates.
    named -= {"millrace_data_dir_full", "millrace_data_dir_lost"}  # Absent while all directories are healthy.
    named -= {"millrace_mirror_lag_seconds"}  # Absent without a mirror.
    named -= {"millrace_group_lag", "millrace_group_lag_seconds"}  # Absent without a consumer group.
    unknown = {name for name in named if name not in families and name.removesuffix("_total") not in families}
    demand(named and not unknown, f"unknown metrics: {unknown}")


def every_block_was_run():
    left = [step for step in STEPS if step not in used and step.page not in EXEMPT_PAGES and not step.text.startswith(("cargo ", "ci/test"))]
    demand(not left, f"no case runs {[(step.page, step.section) for step in left]}")


def main():
    enter_namespace("--net")
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--broker", default="millrace", choices=["millrace"])
    parser.add_argument("--binary", type=Path, default=MILLRACE)
    parser.add_argument("--shards", type=int, default=1)
    parser.add_argument("--only", default="", help="a part of the names of the cases to run")
    arguments = parser.parse_args()
    plain = (
        first_steps,
        command_examples,
        exactly_once,
        share_group_settings,
        configuration,
        verify_and_repair,
        several_disks,
        security,
        oauth,
        mutual_tls,
        local_cluster,
        inter_node_certificates,
        from_one_node_to_three,
        published_ports,
        replace_disks_and_a_machine,
        add_remove_and_replace_nodes,
        recover_a_lost_quorum,
        secure_a_running_cluster,
        backup_and_restore,
        tiered_storage,
    )
    cases = {case.__name__: case for case in plain}
    cases.update({case.__name__: partial(case, arguments.binary) for case in (names_exist, adopt, upgrade_and_roll_back)})
    lines = Lines()
    with tempfile.TemporaryDirectory(prefix="millrace-") as scratch:
        site = Site(arguments.binary, arguments.shards, Path(scratch))
        for name, case in cases.items():
            if arguments.only in name:
                lines.case(name, partial(site.run, name, case))
        site.close()
    if not arguments.only:
        lines.case("every_block_was_run", every_block_was_run)
    return lines.finish()


if __name__ == "__main__":
    sys.exit(main())
