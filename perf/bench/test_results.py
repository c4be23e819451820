"""Tests the page and the chart of perf/results with made-up figures, and the reuse of finished parts."""

import signal
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from xml.etree import ElementTree

import results
import results_chart
import results_page

SETUP = {"version": "millrace 1.0", "is_default_build": True, "rounds": 3, "cpu": "A & <B>", "cpus": 2, "kernel": "6.1", "file_system": "xfs"}
NOTHING = dict.fromkeys(results.PARTS)


def row(scenario, metric, millrace, kafka):
    ratio = millrace / kafka
    return {
        "scenario": scenario,
        "metric": metric,
        "brokers": {"millrace": {"median": millrace}, "kafka": {"median": kafka}},
        "ratios": [{"of": "millrace", "to": "kafka", "ratio": ratio, "low": ratio, "high": ratio, "rounds": 3}],
    }


def scenarios(*rows, failures=()):
    flushes = {"small_durable_write": {"p50_us": 100}, "group_flush": {"p50_us": 2_000, "p99_us": 9_000}}
    limits = {"disk": {"sequential_mib_per_second": 500, "group_bytes": 8 << 20, **flushes}}
    return {**NOTHING, "scenarios": {"kafka": "4.4.0", "limits": limits, "rows": rows, "failures": failures}}


def disks(*shares):
    case = {"profile": "nvme", "file_system": "xfs", "nodes": 1, "load": "default-batches"}
    return {**NOTHING, "disks": [{**case, "share": share, "mib_per_second": 70, "bytes_per_byte": 1.1, "writes_per_mib": 30} for share in shares]}


def section(page, title):
    return page.partition(f"## {title}\n")[2].partition("\n## ")[0]


def chart_texts(parts):
    return [element.text for element in ElementTree.fromstring(results_chart.draw(SETUP, parts)) if element.text]


class Page(unittest.TestCase):
    def test_lists_what_kafka_wins_in_either_direction(self):
        parts = scenarios(
            row("faster", "mib_per_second", 200, 100),
            row("faster", "cpu_seconds_per_gib", 1, 2),
            row("slower", "mib_per_second", 90, 100),
            row("later", "publish_p99_us", 300, 100),
        )
        wins = section(results_page.write(SETUP, parts), "Where Kafka wins")
        self.assertEqual([line.split("`")[1] for line in wins.splitlines() if line.startswith("- ")], ["slower", "later"])

    def test_claims_no_win_without_a_comparison(self):
        self.assertIn(results_page.NOT_MEASURED, section(results_page.write(SETUP, disks(0.9)), "Where Kafka wins"))

    def test_names_failed_runs(self):
        parts = scenarios(row("faster", "mib_per_second", 200, 100), failures=["faster, kafka: timed out"])
        self.assertIn("- faster, kafka: timed out", results_page.write(SETUP, parts))

    def test_describes_the_disk(self):
        page = results_page.write(SETUP, scenarios(row("faster", "mib_per_second", 200, 100)))
        self.assertIn("500 MiB/s. A durable write of 4 KiB takes 100 µs, and a flush of 8 MiB takes 2.0 ms (p99: 9.0 ms).", page)

    def test_share_has_its_median_and_range(self):
        self.assertIn("| 0.90 (0.50 to 0.95) |", results_page.write(SETUP, disks(0.95, 0.5, 0.9)))

    def test_disk_that_was_not_throttled_has_no_share(self):
        self.assertIn("| not throttled |", results_page.write(SETUP, disks(None)))
        self.assertEqual(len(chart_texts(disks(None))), 1)


class Chart(unittest.TestCase):
    def test_longer_latency_is_a_shorter_bar(self):
        self.assertIn("0.50x", chart_texts(scenarios(row("one-record", "lone_p50_us", 200, 100))))

    def test_name_of_the_processor_stays_text(self):
        self.assertIn(SETUP["cpu"], chart_texts(disks(0.9))[-1])


class Parts(unittest.TestCase):
    def test_part_is_reused_only_with_the_same_setup(self):
        with tempfile.TemporaryDirectory() as directory:
            path = Path(directory) / "disks.json"
            self.assertIsNone(results.saved_part(path, SETUP))
            results.save_part(path, SETUP, [1])
            self.assertEqual(results.saved_part(path, SETUP), [1])
            self.assertIsNone(results.saved_part(path, {**SETUP, "version": "millrace 1.1"}))


class Interruption(unittest.TestCase):
    CHILD = """
import interruption, signal, time
interruption.unwind_on_signals("child")
try:
    print("running", flush=True)
    while True:
        time.sleep(0.01)
finally:
    signal.raise_signal(signal.SIGTERM)
    print("cleaned up")
"""
    PARENT = """
import interruption, signal, sys
for number in interruption.SIGNALS:
    signal.signal(number, signal.SIG_DFL)
interruption.unwind_on_signals("parent")
interruption.run([sys.executable, "-c", sys.argv[1]])
"""

    def test_command_cleans_up_after_any_signal_to_its_parent(self):
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            command = [sys.executable, "-B", "-c", self.PARENT, self.CHILD]
            with subprocess.Popen(command, cwd=Path(__file__).parent, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as parent:
                self.assertEqual(parent.stdout.readline(), "running\n")
                parent.send_signal(number)
                self.assertEqual(sorted(parent.stdout.read().splitlines()), ["child", "cleaned up", "parent"])
