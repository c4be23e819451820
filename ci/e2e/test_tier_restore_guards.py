"""`millrace tier restore` neither fences a running cluster nor opens its topics to more clients."""

from contextlib import ExitStack

import pytest
from broker import as_options
from tiered_site import TIERED, TieredSite

pytestmark = pytest.mark.slow

AUTHORIZER = as_options({"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS"})


@pytest.fixture
def start(binary, tmp_path, request):
    with ExitStack() as running:

        def start_site(name, *flags):
            site = running.enter_context(TieredSite(f"{request.node.name}-{name}", binary, [f"--tier-url=file://{tmp_path}/bucket", *flags], shards=1))
            site.start_all()
            return site

        yield start_site


def upload(site, value):
    assert site.command("produce", "orders", stdin=value).returncode == 0
    site.wait_for("the upload", lambda: site.status()["topics"]["orders"]["pending_records"] == 0)
    site.wait_for_catalog()


def test_bucket_is_taken_only_from_a_cluster_that_has_stopped(start):
    production = start("production").wait_for_claim()
    production.create("orders", *TIERED)
    upload(production, b"before")
    successor = start("successor")
    assert "is still running" in successor.run_command("tier", "restore", code=1)
    upload(production, b"after")
    production.kill_all()
    successor.run_command("tier", "restore")
    assert successor.values("orders") == ["before", "after"]


def test_topics_keep_their_protection(start):
    production = start("production", *AUTHORIZER).wait_for_claim()
    production.create("orders", *TIERED)
    production.run_command("acl", "add", "billing", "--topic", "orders", "--operation", "read")
    upload(production, b"secret")

    drill = start("drill", "--tier-read-only")
    assert "does not enforce ACLs" in drill.run_command("tier", "restore", "--read-only", code=1)
    assert "orders" not in drill.run_command("topic", "list")
    drill.run_command("tier", "restore", "--read-only", "--ignore-acls")
    drill.kill_all()
    drill.start_all()
    assert "orders" in drill.run_command("topic", "list")

    successor = start("successor", *AUTHORIZER)
    successor.run_command("acl", "add", "intern", "--topic", "*", "--operation", "read")
    assert "User:intern" in successor.run_command("tier", "restore", "--force", code=1)
    successor.run_command("acl", "remove", "intern", "--topic", "*")
    successor.run_command("tier", "restore", "--force")
    assert [acl["principal"] for acl in successor.objects("acl", "list")] == ["User:billing"]


def test_restored_acls_do_not_open_the_topics_of_this_cluster(start):
    production = start("production", *AUTHORIZER).wait_for_claim()
    production.create("orders", *TIERED)
    production.run_command("acl", "add", "analyst", "--topic", "*", "--operation", "read")
    upload(production, b"order")
    successor = start("successor", *AUTHORIZER)
    successor.create("payroll")
    refusal = successor.run_command("tier", "restore", "--force", code=1)
    assert "User:analyst" in refusal and "payroll" in refusal


def test_topic_without_acls_is_not_opened_by_this_cluster(start):
    production = start("production", *AUTHORIZER).wait_for_claim()
    production.create("orders", *TIERED)
    production.run_command("acl", "add", "billing", "--topic", "claimed", "--operation", "read")
    upload(production, b"secret")
    successor = start("successor", *AUTHORIZER, "--set=allow.everyone.if.no.acl.found=true")
    assert "topic orders has no ACL" in successor.run_command("tier", "restore", "--force", code=1)
    assert "orders" not in successor.run_command("topic", "list")
    successor.run_command("tier", "restore", "--force", "--ignore-acls")
    assert successor.values("orders") == ["secret"]
