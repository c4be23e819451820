"""A mirror grants access only to the topics that it copies, and only as the source does."""

import json
from contextlib import ExitStack

import broker
import pytest
from support import Site

AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS"}
GRANT = ("contractor", "--topic", "orders", "--operation", "read")


@pytest.fixture
def start(binary, request):
    with ExitStack() as stack:

        def start(name, *topics, settings=AUTHORIZER):
            site = stack.enter_context(Site(f"{request.node.name}-{name}", binary, 1, 1))
            site.nodes[0].options += broker.as_options(settings)
            site.start_all()
            for topic in topics:
                site.create(topic)
            return site

        yield start


def create(target, source, *flags, topics=".*", code=0):
    return target.run_command("mirror", "create", "old", "--source", source.servers, "--topics", topics, *flags, code=code)


def acls(site, *flags):
    return [json.loads(line) for line in site.command("acl", "list", "--json", *flags).stdout.splitlines()]


def test_protected_topics_need_authorization_or_no_acls(start):
    source, target = start("source", "payroll"), start("target", settings={})
    assert "--no-acls" in create(target, source, code=1)
    assert "payroll" not in target.run_command("topic", "list")
    create(target, source, "--no-acls")
    assert "payroll" in target.run_command("topic", "list")


def test_topic_without_acls_is_not_opened_by_the_target(start):
    source, target = start("source", "orders"), start("target", settings=AUTHORIZER | {"allow.everyone.if.no.acl.found": "true"})
    assert "orders: no ACL of the source applies" in create(target, source, code=1)
    source.run_command("acl", "add", *GRANT)
    create(target, source)
    source.run_command("acl", "remove", *GRANT)
    source.create("payroll")
    assert "orders, payroll: no ACL" in target.run_command("mirror", "promote", "old", "--timeout", 0, code=1)
    assert len(acls(target, "--topic", "orders")) == 1
    assert "payroll" not in target.run_command("topic", "list")


def test_wide_acls_reach_only_the_copied_topics_and_an_old_deny_follows(start):
    source, target = start("source", "clicks"), start("target", "payroll")
    source.run_command("acl", "add", "analyst", "--topic", "*", "--operation", "all")
    source.run_command("acl", "add", "analyst", "--cluster", "--operation", "alter")
    source.run_command("acl", "add", "*", "--topic", "clicks", "--operation", "write", "--deny")
    assert "User:analyst Alter on Cluster" in create(target, source, topics="clicks")
    assert acls(target, "--topic", "payroll") == acls(target, "--cluster") == []
    assert len(acls(target, "--topic", "clicks")) == 2


@pytest.mark.slow
def test_failback_does_not_restore_revoked_access(start):
    primary, standby = start("primary", "orders"), start("standby")
    primary.run_command("acl", "add", *GRANT)
    create(standby, primary)
    standby.run_command("mirror", "failover", "old")
    standby.run_command("acl", "remove", *GRANT)
    primary.run_command("topic", "delete", "orders")
    assert 'Allow User:contractor Read on Topic "orders"' in create(primary, standby, code=1)
    primary.run_command("acl", "remove", *GRANT)
    create(primary, standby)
    assert acls(primary) == []


@pytest.mark.slow
def test_revocation_follows_after_a_drill(start):
    source, standby = start("source", "orders"), start("standby")
    source.run_command("acl", "add", *GRANT)
    create(standby, source)
    standby.run_command("mirror", "failover", "old")
    standby.run_command("mirror", "delete", "old")
    standby.run_command("topic", "delete", "orders")
    create(standby, source)
    assert len(acls(standby)) == 1
    source.run_command("acl", "remove", *GRANT)
    # A promotion copies the ACLs once more.
    standby.run_command("mirror", "promote", "old")
    assert acls(standby) == []


@pytest.mark.slow
def test_groups_that_the_source_may_hide_stop_the_promotion(start):
    settings = {"authorizer.class.name": AUTHORIZER["authorizer.class.name"], "allow.everyone.if.no.acl.found": "true"}
    source, target = start("source", "orders", settings=settings), start("target")
    # The cluster's first ACL closes it to everyone else.
    source.run_command("acl", "add", "admin", "--cluster", "--operation", "all")
    create(target, source, "--no-acls")
    assert 'group "*": would skip' in target.run_command("mirror", "promote", "old", "--timeout", 0, code=1)
    assert 'group "*": would skip' in target.run_command("mirror", "promote", "old", "--accept-group", "*")
