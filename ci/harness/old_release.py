"""Builds the release that upgrade tests start from, out of the git history, and prints the path of its binary.

The build is cached under target/. Set MILLRACE_OLD_RELEASE to use an existing binary of that release instead.
"""

import fcntl
import os
import shutil
import subprocess
import sys
from pathlib import Path

import shell
from paths import LOGS, ROOT, TARGET

COMMIT = "b41cfe7c71963143f8f2d7dc8522687ca6a379dd"
NAME = COMMIT[:7]
OVERRIDE = "MILLRACE_OLD_RELEASE"
BUILD_SECONDS_MAX = 3600


class Unavailable(Exception):
    """The old release can be neither found nor built."""


def binary() -> Path:
    """Returns the old release's `millrace`, building it on first use."""
    if override := os.environ.get(OVERRIDE):
        if not (Path(override).is_file() and os.access(override, os.X_OK)):
            raise Unavailable(f"{OVERRIDE} is set to {override}, which is not an executable file")
        return Path(override).resolve()
    root = TARGET / "old-release" / NAME
    root.mkdir(parents=True, exist_ok=True)
    installed = root / "bin" / "millrace"
    with (root / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not installed.exists():
            _build(root)
    return installed


def _build(root: Path) -> None:
    lookup = subprocess.run(["git", "cat-file", "-e", COMMIT], cwd=ROOT, capture_output=True, text=True, check=False)
    if lookup.returncode != 0:
        raise Unavailable(
            f"commit {NAME} is not in the git history. In a shallow clone, run `git fetch --unshallow`; "
            f"or set {OVERRIDE} to a binary of that release. {lookup.stderr}".strip()
        )
    log = LOGS / "old-release.log"
    source, archive = root / "source", root / "source.tar"
    source.mkdir(exist_ok=True)
    shell.must_run(["git", "archive", "--output", archive, COMMIT], log, 300, cwd=ROOT)
    shell.must_run(["tar", "-xf", archive], log, 300, cwd=source)
    archive.unlink()
    install = ["cargo", "install", "--locked", "--path", "bin", "--root", root, "--target-dir", source / "target"]
    shell.must_run(install, log, BUILD_SECONDS_MAX, cwd=source)
    shutil.rmtree(source)


if __name__ == "__main__":
    try:
        print(binary())
    except (Unavailable, shell.CommandFailed) as error:
        sys.exit(str(error))
