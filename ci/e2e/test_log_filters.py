"""`--log-level` accepts the released name of a module that has moved to another crate, and the new one."""

import pytest

# Logged by the admin server's signal handler.
LINE = "millrace_http_admin::signals"


@pytest.mark.parametrize(
    ("log_level", "is_logged"),
    [
        ("error,millrace::admin=info", True),
        ("error,millrace_http_admin=info", True),
        ("info,millrace::admin::signals=off", False),
        ("millrace::admin=info,millrace::=off", True),
    ],
)
def test_filter_selects_moved_module(start_broker, log_level, is_logged):
    node = start_broker("--log-level", log_level)
    node.stop()
    assert (LINE in node.output()) == is_logged
