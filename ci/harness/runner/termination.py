"""Ends every process of a run when ci/test gets SIGTERM, SIGINT or SIGHUP.

Steps and brokers run in sessions of their own, so a signal to the process group does not reach them.
"""

import contextlib
import ctypes
import os
import signal
import sys
import time
from pathlib import Path
from types import FrameType

SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)
# For a step to unmount its file systems and detach its loop devices.
CLEANUP_SECONDS = 20
KILL_SECONDS = 10
PR_SET_CHILD_SUBREAPER = 36


def install() -> None:
    for number in SIGNALS:
        # SIGHUP stays ignored under nohup.
        if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, _on_signal)


def _on_signal(number: int, _frame: FrameType | None) -> None:
    # A second signal must not interrupt the cleanup. The mask survives exec.
    signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)
    # Exec keeps the children but ends pytest's scheduler, which would hand out further steps.
    os.execv(sys.executable, [sys.executable, __file__, str(number)])


def descendants() -> list[int]:
    """The live processes below this one."""
    children: dict[int, list[int]] = {}
    for stat in Path("/proc").glob("[0-9]*/stat"):
        # The process may have exited since the listing.
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            state, parent = stat.read_bytes().rpartition(b")")[2].split()[:2]
            if state != b"Z":
                children.setdefault(int(parent), []).append(int(stat.parent.name))
    found = [os.getpid()]
    for process in found:
        found += children.get(process, [])
    return found[1:]


def _signal_all(number: int) -> None:
    for process in descendants():
        with contextlib.suppress(ProcessLookupError):
            os.kill(process, number)


def terminate(cleanup_seconds: float = CLEANUP_SECONDS) -> list[int]:
    """Interrupts all descendants, then kills them. Returns those that survive, such as in a hung system call."""
    # The children of a step that exits are then reparented here, instead of to init.
    if ctypes.CDLL(None, use_errno=True).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), "prctl(PR_SET_CHILD_SUBREAPER) failed")
    # SIGINT, because Python runs `finally` blocks for it.
    _signal_all(signal.SIGINT)
    kill_from = time.monotonic() + cleanup_seconds
    while descendants() and time.monotonic() < kill_from + KILL_SECONDS:
        if time.monotonic() >= kill_from:
            _signal_all(signal.SIGKILL)
        time.sleep(0.05)
    return descendants()


if __name__ == "__main__":
    received = signal.Signals(int(sys.argv[1]))
    survivors = terminate()
    print(f"ci/test: stopped by {received.name}" + (f"; processes {survivors} did not exit" if survivors else ""), file=sys.stderr)
    sys.exit(128 + received)
