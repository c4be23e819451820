"""Tests the arithmetic of perf/compare-disks."""

import unittest

import disk_bandwidth
import throttled_disk
from disk_bandwidth import GIB, Case, Sample
from throttled_disk import MIB, PROFILES

NVME = PROFILES["nvme"]


def at(seconds, ingested, written=0):
    return Sample(seconds, ingested, written, written / MIB * 8, ingested / GIB * 3)


class Figures(unittest.TestCase):
    def test_window_excludes_the_warm_up_and_the_idle_ends(self):
        samples = [at(second, min(max(second - 2, 0), 30) * MIB) for second in range(40)]
        self.assertEqual([one.at for one in disk_bandwidth.steady_window(samples)], [18, 31])

    def test_bytes_end_the_warm_up_of_a_fast_disk(self):
        samples = [at(second, min(second, 4) * GIB) for second in range(6)]
        self.assertEqual([one.at for one in disk_bandwidth.steady_window(samples)], [2, 3])

    def test_load_that_ends_in_the_warm_up_is_an_error(self):
        with self.assertRaisesRegex(RuntimeError, "during the warm-up"):
            disk_bandwidth.steady_window([at(second, second * MIB) for second in range(10)])

    def test_writes_beyond_the_throttle_do_not_raise_the_share(self):
        within = disk_bandwidth.between(at(0, 0), at(10, 400 * MIB, 800 * MIB), NVME, 1)
        self.assertEqual((within.share, within.bytes_per_byte, within.writes_per_mib, within.cpu_seconds_per_gib), (0.5, 2, 16, 3))
        self.assertEqual(disk_bandwidth.between(at(0, 0), at(10, 800 * MIB, 1_600 * MIB), NVME, 1).share, 0.5)

    def test_disk_without_a_throttle_is_counted_but_has_no_share(self):
        result = disk_bandwidth.between(at(0, 0), at(1, GIB, 2 * GIB), None, 1)
        table = disk_bandwidth.summarize({(Case("nvme", "xfs", 1, "half-load"), "binary"): [result]})
        self.assertRegex(table, r"not throttled +\| 2\.00")

    def test_rules_of_both_cgroup_versions(self):
        self.assertEqual(throttled_disk.rules("7:0", NVME, True), {"io.max": "7:0 wbps=83886080 wiops=14500 rbps=167772160 riops=21000"})
        self.assertEqual(throttled_disk.rules("7:0", NVME, False)["blkio.throttle.read_iops_device"], "7:0 21000")
