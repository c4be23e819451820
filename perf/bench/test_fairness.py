"""Tests the rules that keep a comparison fair to Apache Kafka."""

import contextlib
import io
import os
import threading
import time
import unittest
from pathlib import Path

import jvm
import kafka_tools
import steady_state
import text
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
