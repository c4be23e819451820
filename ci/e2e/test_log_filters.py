"""`--log-level` selects modules by prefix, and leaves the audit log on."""

import subprocess

import pytest

# Logged by the admin server's signal handler.
LINE = "millrace_http_admin::signals"


@pytest.mark.parametrize(
    ("log_level", "is_logged"),
    [
        ("error,millrace_http_admin=info", True),
        ("info,millrace_http_admin::signals=off", False),
        ("millrace_http_admin=info,millrace=off", True),
    ],
)
def test_filter_selects_module(start_broker, log_level, is_logged):
    node = start_broker("--log-level", log_level)
    node.stop()
    assert (LINE in node.output()) == is_logged
    assert "matches no module" not in node.output()


def test_filter_for_a_module_of_another_crate_is_reported(start_broker):
    node = start_broker("--log-level", "error,millrace_engine::journal=debug")
    assert "`millrace_engine::journal=debug` matches no module" in node.output()


@pytest.mark.parametrize(("log_level", "is_logged"), [("error", True), ("millrace=off", True), ("info,millrace::audit=off", False)])
def test_only_its_own_directive_silences_the_audit_log(binary, start_broker, log_level, is_logged):
    node = start_broker("--log-level", log_level)
    subprocess.run([binary, "topic", "create", "orders", "-b", node.bootstrap], check=True)
    assert ("change applied" in node.output()) == is_logged
