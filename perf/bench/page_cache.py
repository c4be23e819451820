"""Evicts what a broker has written from the page cache while a load runs, so that the broker reuses the same pages.

A virtual machine may return its free pages to the host. Using one again then took ten times the CPU time of a buffered write. A broker that
writes to the page cache would pay that for every byte, but not on a dedicated server.
"""

import os
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

INTERVAL_SECONDS = 0.25
# An append would wait for the writeback of its page.
TAIL_BYTES = 2 << 20


def evict(directory: Path) -> None:
    """Drops the clean pages of all segments, and starts the writeback of the others."""
    for path in directory.glob("log/*/*.log"):
        # The broker deletes a topic's files at the end of a run.
        with suppress(FileNotFoundError):
            if (size := path.stat().st_size - TAIL_BYTES) > 0:
                with path.open("rb") as file:
                    os.posix_fadvise(file.fileno(), 0, size, os.POSIX_FADV_DONTNEED)


@contextmanager
def evicting(directory: Path, cpu: int) -> Iterator[None]:
    """Works on `cpu`, so that the broker's core does neither the writeback nor the eviction."""
    is_done = threading.Event()

    def repeat() -> None:
        os.sched_setaffinity(0, {cpu})
        while not is_done.wait(INTERVAL_SECONDS):
            with suppress(FileNotFoundError):
                evict(directory)

    with ThreadPoolExecutor(1) as pool:
        eviction = pool.submit(repeat)
        try:
            yield
        finally:
            is_done.set()
        eviction.result()
