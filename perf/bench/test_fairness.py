"""Tests the rules that keep a comparison fair to Apache Kafka."""

import contextlib
import io
import os
import tempfile
import threading
import time
import unittest
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import brokers
import jvm
import kafka_tools
import page_cache
import steady_state
import text
from comparison import Comparison
from steady_state import MIB, PageCache, Running, Timing


class Compiler(unittest.TestCase):
    def test_share_counts_only_compiler_threads(self):
        def burn(name):
            Path("/proc/thread-self/comm").write_text(name)
            watch = jvm.CompilerWatch([os.getpid()])
            while time.thread_time() < 0.1:
                pass
            shares.append(watch.share())

        shares = []
        for name in ("data-plane (1)", "C2 CompilerThre"):
            thread = threading.Thread(target=burn, args=[name])
            thread.start()
            thread.join()
        self.assertEqual(shares[0], 0)
        self.assertGreater(shares[1], jvm.COMPILER_SHARE_MAX)

    def run_warm(self, shares):
        running, runs = Running([], Path()), enumerate(shares)
        running.run = lambda _: next(runs)
        with contextlib.redirect_stderr(io.StringIO()):
            return running.run_warm(None)

    def test_runs_with_a_busy_compiler_are_discarded(self):
        self.assertEqual(self.run_warm([0.6, 0.06, 0.01, 0]), 2)
        self.assertRaisesRegex(RuntimeError, "still busy", self.run_warm, [0.2] * 100)


class Eviction(unittest.TestCase):
    def test_leaves_the_tail_of_a_segment(self):
        with tempfile.TemporaryDirectory() as directory, mock.patch("os.posix_fadvise") as advise:
            partition = Path(directory, "log", "t-0")
            partition.mkdir(parents=True)
            for name, mib in [("0.log", 5), ("9.log", 1), ("0.index", 10)]:
                (partition / name).write_bytes(bytes(mib * MIB))
            page_cache.evict(Path(directory))
        self.assertEqual([call.args[1:] for call in advise.call_args_list], [(0, 3 * MIB, os.POSIX_FADV_DONTNEED)])

    def measured(self, kept, evicted, consumers=None):
        """The throughput of a measured round of Kafka, which reaches `kept` without eviction and `evicted` with it."""
        producers = {"rate": "maximum", "count": 1, "in-flight": 5}
        scenario = {"warm-up-seconds": 3, "duration-seconds": 10, "producers": producers, "consumers": consumers, "history": None}
        kafka = next(one for one in brokers.variants("x") if one.uses_page_cache)
        with tempfile.TemporaryDirectory() as directory, mock.patch("comparison.Running"):
            bench = Comparison(SimpleNamespace(folder=directory, secure=False, quick=False), [kafka])
            bench.say, bench.run_warm = mock.Mock(), lambda _, load: load()
            bench.run_once = lambda *_: {"result": {"produced": {"mib_per_second": kept}}}
            bench.run_evicting = lambda *_: {"result": {"produced": {"mib_per_second": evicted}}}
            return bench.warm_up(scenario, kafka, mock.Mock())()["result"]["produced"]["mib_per_second"]

    def test_kafka_is_measured_the_faster_way(self):
        self.assertEqual(self.measured(kept=150, evicted=220), 220)
        self.assertEqual(self.measured(kept=150, evicted=140), 150)

    def test_consumers_keep_their_page_cache(self):
        self.assertEqual(self.measured(kept=150, evicted=220, consumers={"count": 1}), 150)


class LeadIn(unittest.TestCase):
    def timing(self, mib_per_second, uses_page_cache, **producers):
        scenario = {"warm-up-seconds": 3, "duration-seconds": 10, "producers": {"rate": "maximum", "count": 1, "in-flight": 5, **producers}}
        run = {"result": {"produced": {"mib_per_second": mib_per_second}}}
        return steady_state.timing(scenario, run, uses_page_cache, PageCache(4000 * MIB, 35))

    def test_throughput_is_measured_once_the_buffer_is_full_or_expires(self):
        self.assertEqual(self.timing(250, True), Timing(16, 20))
        self.assertEqual(self.timing(32, True), Timing(35, 20))
        self.assertEqual(self.timing(32, False), Timing(8, 20))
        self.assertEqual(self.timing(250, False), Timing(3, 20))

    def test_latency_scenarios_keep_their_timing(self):
        self.assertEqual(self.timing(20, True, rate="20MB/s"), Timing(3, 10))
        self.assertEqual(self.timing(1, True, **{"in-flight": 1}), Timing(3, 10))


class Reports(unittest.TestCase):
    def test_incomplete_tool_runs_are_rejected(self):
        produced = "90 records sent, 9.0 records/sec (8.50 MB/sec), 1.00 ms avg latency, 2 ms 99th, 3 ms 99.9th.\n"
        consumed = "MB.sec, data.consumed.in.nMsg, fetch.MB.sec\n1.0, 90, 8.5\n"
        for parse, output in [(kafka_tools.parse_producer, produced), (kafka_tools.parse_consumer, consumed)]:
            self.assertEqual(parse(output, 90), 8.5)
            self.assertRaises(RuntimeError, parse, output, 100)
            self.assertRaises(RuntimeError, parse, "", 100)

    def test_pairings_match_guarantees(self):
        rates = {"millrace": [6], "millrace-cached": [8], "kafka": [4], "kafka-flush": [1]}
        head, _, row = (map(str.strip, line.split("|")) for line in text.pairings_table({("a", "b"): rates}, {"b": "c"}).splitlines())
        cells = dict(zip(head, row, strict=True))
        self.assertEqual([cells["each as it ships"], cells["both flush"], cells["neither flushes"]], ["1.50x", "6.00x", "2.00x"])
