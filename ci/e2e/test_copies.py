"""`consume`, `produce` and `topic copy` deliver every committed record to no more readers than before, or fail."""

import json
import signal
import subprocess
import time

import pytest
from broker import as_options
from confluent_kafka import Producer

SMALL = ("--shards", "1", "--memory", "256MiB")
AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS"}
MONTH_AGO_MS = int(time.time() - 30 * 86_400) * 1000


@pytest.fixture
def start(start_broker):
    return lambda settings=None: start_broker(*SMALL, *as_options(settings or {}))


def attempt(node, line, stdin=""):
    return subprocess.run([node.binary, *line.split(), "-b", node.bootstrap], input=stdin, capture_output=True, text=True, check=False)


def run(node, line, stdin=""):
    done = attempt(node, line, stdin)
    assert done.returncode == 0, done.stderr
    return done.stdout


def fails(node, line, cause, stdin=""):
    done = attempt(node, line, stdin)
    assert done.returncode == 1 and cause in done.stderr, done
    return done.stdout


def values(node, topic):
    return run(node, f"consume {topic} -e --isolation read_uncommitted").split()


def rows(*records):
    return "".join(f"{json.dumps(record)}\n" for record in records)


def begin_transaction(node, topic, value):
    producer = Producer({"bootstrap.servers": node.bootstrap, "transactional.id": "billing", "transaction.timeout.ms": 600_000})
    producer.init_transactions()
    producer.begin_transaction()
    producer.produce(topic, value)
    producer.flush()
    return producer


def test_export_has_no_aborted_records(start):
    node = start()
    run(node, "produce payments", "before\n")
    begin_transaction(node, "payments", "aborted").abort_transaction()
    run(node, "produce payments", "after\n")
    run(node, "produce restored --format json", run(node, "consume payments -e --json"))
    assert values(node, "restored") == ["before", "after"]
    assert values(node, "payments") == ["before", "aborted", "after"]


@pytest.mark.slow
def test_open_transaction_fails_an_export_and_a_copy(start):
    node = start()
    run(node, "produce payments", "before\n")
    producer = begin_transaction(node, "payments", "open")
    run(node, "produce payments", "after\n")
    cause = "payments-0 has an open transaction, which hides the records from offset 1 on"
    fails(node, "topic copy payments backup", cause)
    assert "backup" not in run(node, "topic list")
    assert fails(node, "consume payments -e", cause) == "before\n"
    assert run(node, "consume payments --to 1") == run(node, "consume payments -e -n 1") == "before\n"
    producer.commit_transaction()
    run(node, "topic copy payments backup")
    assert values(node, "backup") == ["before", "open", "after"]


@pytest.mark.parametrize("cause", ["interrupted", "were deleted"])
def test_incomplete_export_fails(start, cause):
    node = start()
    # More than a pipe and a fetch hold, so that the export cannot finish while its output is blocked.
    run(node, "produce large", ("x" * 100_000 + "\n") * 200)
    with subprocess.Popen([node.binary, "consume", "large", "-e", "-b", node.bootstrap], stdout=subprocess.PIPE, stderr=subprocess.PIPE) as export:
        assert export.stdout and export.stdout.read(1)
        if cause == "interrupted":
            export.send_signal(signal.SIGTERM)
        else:
            run(node, "topic delete-records large --before -1")
        _, errors = export.communicate()
    assert export.returncode == 1 and cause.encode() in errors, errors


def test_produce_rejects_expired_records(start, tmp_path):
    node, export = start(), rows({"value": "new"}, {"value": "old", "timestamp": MONTH_AGO_MS})
    file = tmp_path / "export.jsonl"
    file.write_text(export)
    fails(node, f"produce ledger --format json --file {file}", "would be deleted at once")
    assert values(node, "ledger") == []
    fails(node, "produce piped --format json", "(acknowledged before: 1)", export)
    run(node, "produce piped --format json --accept-data-loss", export)
    run(node, "topic alter ledger --config retention.ms=-1")
    run(node, f"produce ledger --format json --file {file}")
    assert values(node, "ledger") == ["new", "old"]


def test_write_only_user_produces_current_records_but_no_old_ones(start):
    node = start({"authorizer.class.name": AUTHORIZER["authorizer.class.name"], "allow.everyone.if.no.acl.found": "true"})
    run(node, "topic create ledger")
    run(node, "acl add ANONYMOUS --topic ledger --operation write")
    run(node, "produce ledger --format json", rows({"value": "plain"}, {"value": "current", "timestamp": int(time.time()) * 1000}))
    old = rows({"value": "old", "timestamp": MONTH_AGO_MS})
    fails(node, "produce ledger --format json", "needs the describe-configs ACL", old)
    run(node, "produce ledger --format json --accept-data-loss", old)


def test_produce_keeps_the_fields_and_partitions_of_its_input(start):
    node, reading = start(), {"topic": "home/kitchen", "value": 21.5, "offset": -0.3}
    fails(node, "produce sensors --format json", "`topic` would be lost", rows(reading))
    run(node, "produce sensors --format json --value-field .", rows(reading))
    assert [json.loads(value) for value in values(node, "sensors")] == [reading]
    run(node, "topic create narrow -p 2")
    fails(node, "produce narrow --format json", "--repartition", rows({"key": "k", "value": "v", "partition": 2}))


def test_copy_keeps_the_retention_of_its_source(start):
    source, target = start({"log.retention.ms": "-1"}), start({"log.retention.bytes": "1000000"})
    run(source, "produce ledger --format json", rows({"value": "old", "timestamp": MONTH_AGO_MS}))
    to_target = f"--dest-bootstrap {target.bootstrap}"
    run(source, f"topic copy ledger {to_target}")
    configs = json.loads(run(target, "topic describe ledger --json"))["configs"]
    assert (configs["retention.ms"], configs["retention.bytes"], values(target, "ledger")) == ("-1", "-1", ["old"])

    copy = f"topic copy ledger bare --no-configs {to_target}"
    fails(source, copy, "retention.bytes is 1000000 for the copy")
    run(target, "topic alter bare --config retention.bytes=-1")
    fails(source, copy, "would be deleted at once")
    run(source, f"{copy} --accept-data-loss")


@pytest.mark.parametrize("is_open_without_acls", [False, True])
def test_copy_has_no_more_readers_than_its_source(start, is_open_without_acls):
    node = start({**AUTHORIZER, "allow.everyone.if.no.acl.found": str(is_open_without_acls).lower()})
    wider = "could be read by more principals"
    run(node, "produce payroll", "salary\n")
    run(node, "acl add hr --topic payroll --operation read")
    run(node, "acl add intern --topic public- --prefix --operation read")
    fails(node, "topic copy payroll public-payroll", "such as User:intern")
    fails(node, f"topic copy payroll --dest-bootstrap {start().bootstrap}", wider)
    if is_open_without_acls:
        fails(node, "topic copy payroll backup", wider)
        run(node, "acl add hr --topic backup --operation read")
    assert "public-payroll" not in run(node, "topic list")
    run(node, "topic copy payroll backup")
    run(node, "topic copy payroll public-payroll --ignore-acls")
    assert values(node, "backup") == values(node, "public-payroll") == ["salary"]
