"""Where things are: the tree, and what the tests install and leave behind, all of it under target/."""

import os
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
HARNESS = ROOT / "ci" / "harness"
CLIENTS = ROOT / "ci" / "clients"
LINT = ROOT / "ci" / "lint"
TARGET = ROOT / "target"
INSTALLED = TARGET / "clients"
# A run within a run needs logs of its own.
LOGS = Path(os.environ.get("CI_LOGS", TARGET / "ci-logs"))
VENV_PYTHON = INSTALLED / "venv" / "bin" / "python"
MILLRACE = TARGET / "debug" / "millrace"
MILLRACE_DIST = TARGET / "dist" / "millrace"
