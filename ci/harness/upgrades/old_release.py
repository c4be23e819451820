"""Builds the previous release, which upgrade tests start from, out of the git history, and prints the path of its binary.

The build is cached under target/. MILLRACE_OLD_RELEASE_02B0FC2 names an existing binary instead.
"""

import fcntl
import os
import shutil
import subprocess
import sys
from pathlib import Path

import shell
from cargo_build import BUILD_SECONDS_MAX
from paths import LOGS, ROOT, TARGET

COMMIT = "02b0fc26a80b8b604b1f63a014f892a67926bca5"
PREVIOUS = COMMIT[:7]
# The recordings in ci/releases, oldest first.
RECORDED = ["27f242d", "b41cfe7", "b729c33", "deecad1", PREVIOUS]
VARIABLE = f"MILLRACE_OLD_RELEASE_{PREVIOUS.upper()}"
LOG = LOGS / f"old-release-{PREVIOUS}.log"


def since(name: str) -> list[str]:
    """A recorded release and all later ones."""
    return RECORDED[RECORDED.index(name) :]


class Unavailable(Exception):
    """The old release can be neither found nor built."""


def binary() -> Path:
    """Returns the release's `millrace`, building it on first use."""
    if override := os.environ.get(VARIABLE):
        if not (Path(override).is_file() and os.access(override, os.X_OK)):
            raise Unavailable(f"{VARIABLE} is set to {override}, which is not an executable file")
        return Path(override).resolve()
    root = TARGET / "old-release" / PREVIOUS
    root.mkdir(parents=True, exist_ok=True)
    installed = root / "bin" / "millrace"
    with (root / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not installed.exists():
            _build(root)
    return installed


def _export(source: Path) -> None:
    """Writes the release's tree into the directory `source`."""
    lookup = subprocess.run(["git", "cat-file", "-e", COMMIT], cwd=ROOT, capture_output=True, text=True, check=False)
    if lookup.returncode != 0:
        raise Unavailable(
            f"commit {PREVIOUS} is not in the git history. In a shallow clone, run `git fetch --unshallow`; "
            f"upgrade tests also run if you set {VARIABLE} to a binary of that release. {lookup.stderr}".strip()
        )
    archive = source.with_suffix(".tar")
    source.mkdir(exist_ok=True)
    shell.must_run(["git", "archive", "--output", archive, COMMIT], LOG, 300, cwd=ROOT)
    shell.must_run(["tar", "-xf", archive], LOG, 300, cwd=source)
    archive.unlink()


def _build(root: Path) -> None:
    source = root / "source"
    _export(source)
    install = ["cargo", "install", "--locked", "--path", "bin", "--root", root, "--target-dir", source / "target"]
    shell.must_run(install, LOG, BUILD_SECONDS_MAX, cwd=source)
    shutil.rmtree(source)


if __name__ == "__main__":
    try:
        print(binary())
    except (Unavailable, shell.CommandFailed) as error:
        sys.exit(str(error))
