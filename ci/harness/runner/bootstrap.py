"""Installs pytest and the Python clients, and continues with main.py in their environment."""

import os
import sys
from pathlib import Path

import install
import shell
import termination
from paths import VENV_PYTHON

if __name__ == "__main__":
    termination.install()
    try:
        install.python()
    except shell.CommandFailed as error:
        print(f"FAIL install: {error}\n\n0 passed, 1 failed, 0 skipped")
        sys.exit(1)
    os.execv(VENV_PYTHON, [str(VENV_PYTHON), str(Path(__file__).with_name("main.py")), *sys.argv[1:]])
