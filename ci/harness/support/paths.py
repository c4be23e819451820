"""Where things are: the tree, and what the tests install and leave behind, all of it under target/."""

import os
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
HARNESS = ROOT / "ci" / "harness"
# As ci/harness/env sets it. Modules import each other by name, whichever directory they are in.
HARNESS_PYTHONPATH = os.pathsep.join(str(path) for path in sorted(HARNESS.iterdir()) if path.is_dir())
CLIENTS = ROOT / "ci" / "clients"
LINT = ROOT / "ci" / "lint"
TARGET = ROOT / "target"
INSTALLED = TARGET / "clients"
# A run within a run needs logs of its own.
LOGS = Path(os.environ.get("CI_LOGS", TARGET / "ci-logs"))
VENV_PYTHON = INSTALLED / "venv" / "bin" / "python"
MILLRACE = TARGET / "debug" / "millrace"
MILLRACE_RELEASE = TARGET / "release" / "millrace"
MILLRACE_DIST = TARGET / "dist" / "millrace"


def harness_file(name: str) -> Path:
    """Finds a file in the harness's directories. Names are unique."""
    (path,) = HARNESS.glob(f"*/{name}")
    return path
