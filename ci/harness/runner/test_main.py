"""Runs ci/test itself, with a shell script in the place of Cargo."""

import os
import signal
import subprocess

import pytest
from paths import ROOT

RESULT = "echo 'test result: ok. 5 passed; {} failed; {} ignored'"


@pytest.fixture
def start(tmp_path):
    def start(tests, build="true", ci="false"):
        cargo = tmp_path / "cargo"
        cargo.write_text(f'#!/bin/sh\ncase "$*" in *--no-run*) {build};; *) {tests};; esac\n')
        cargo.chmod(0o755)
        env = os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}", "CI": ci, "CI_LOGS": str(tmp_path / "logs")}
        return subprocess.Popen([ROOT / "ci" / "test", "--only", "unit"], env=env, stdout=subprocess.PIPE, text=True, process_group=0)

    return start


@pytest.mark.parametrize(
    ("options", "code", "last_line"),
    [
        ({"tests": RESULT.format(0, 1)}, 0, "5 passed, 0 failed, 1 skipped"),
        ({"tests": RESULT.format(2, 1), "ci": "true"}, 1, "5 passed, 3 failed, 0 skipped"),
        ({"tests": RESULT.format(0, 0), "build": "false"}, 1, "0 passed, 1 failed, 0 skipped"),
    ],
    ids=["skip", "failures-and-skip-in-ci", "failed-build"],
)
def test_last_line_and_exit_code(start, options, code, last_line):
    runner = start(**options)
    assert (runner.communicate()[0].splitlines()[-1], runner.returncode) == (last_line, code)


def test_sigterm_to_the_process_group_lets_a_step_clean_up(start, tmp_path):
    started, cleaned = tmp_path / "started", tmp_path / "cleaned"
    os.mkfifo(started)
    runner = start(f"trap 'sleep 0.5; touch {cleaned}; exit' INT; echo > {started}; while true; do sleep 0.1; done")
    started.read_text()
    os.killpg(runner.pid, signal.SIGTERM)
    runner.communicate()
    assert (runner.returncode, cleaned.exists()) == (128 + signal.SIGTERM, True)
