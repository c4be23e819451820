"""The steps for one node: its process, its disks and its memory."""

import image
import install
from cluster import NODES
from steps import DEFAULT_PORTS_LANE, Build, Gate, step


@step(Gate.FULL, 600, Build.DEV)
@DEFAULT_PORTS_LANE
def test_process(program):
    """start, stop, locks, signals of the real process"""
    program("process.py")


@step(Gate.QUICK, 900, Build.DEV)
def test_crash(pytestconfig, program, seed):
    """SIGKILL under load and restart, many times"""
    kills = 8 if pytestconfig.option.kills is None else pytestconfig.option.kills
    program("crash.py", "--kills", kills, *seed, seconds_max=300 + 20 * kills)


@step(Gate.QUICK, 1500, Build.DEV)
def test_releases(program, full):
    """data directories of earlier releases open whole and go on; all combinations only with --full (needs gcc)"""
    install.need("gcc")
    program("releases.py", *(["--full"] if full else []))


@step(Gate.FULL, 1200, Build.DEV)
def test_file_faults(program):
    """corrupt and missing files are reported, and the advised repair keeps all intact records"""
    program("file_faults.py")


@step(Gate.FULL, 900, Build.DEV)
def test_logtools(program):
    """log verify, dump, repair and adopt on real files; Kafka's own dump tool (needs java, mvn)"""
    install.reference_broker()
    install.reference_tools()
    program("logtools.py")


@step(Gate.FULL, 300, Build.DEV)
def test_disks(program, tally):
    """disks that run full, fail or cannot be written (needs root and loop devices)"""
    install.loop_devices(image.TOOLS)
    try:
        install.need(*image.XFS_TOOLS, *image.BTRFS_TOOLS)
    except install.Missing as missing:
        # The program skips the cases that need them.
        tally.notes.append(str(missing))
    program("disks.py")


@step(Gate.FULL, 600, Build.DEV)
def test_jbod(program):
    """several data directories: kills, moves between them, missing ones, and the offline tools"""
    program("jbod.py")


@step(Gate.NIGHT, 1200, Build.DEV)
def test_jbod_disks(program):
    """one of several disks is mounted late, runs full, hangs or fails, also in a cluster (needs root, loop devices, java, mvn)"""
    install.loop_devices([*image.TOOLS, *image.XFS_TOOLS])
    install.reference_tools()
    program("jbod_disks.py")


@step(Gate.FULL, 1200, Build.DEV)
def test_power(program, seed):
    """power cuts under load and during recovery, on ext4 and XFS (needs root, loop devices, FUSE, gcc, libfuse3)"""
    install.loop_devices([*image.TOOLS, *image.XFS_TOOLS])
    install.volatile_disk()
    program("power.py", "--cuts", 3, *seed)


@step(Gate.NIGHT, 3600, Build.DEV)
def test_power_long(program, seed):
    """`power` with 50 cuts on each file system"""
    install.loop_devices([*image.TOOLS, *image.XFS_TOOLS])
    install.volatile_disk()
    program("power.py", "--cuts", 50, *seed)


@step(Gate.NIGHT, 1800, Build.DEV)
def test_fallback(program):
    """client suites, kills and power cuts without io_uring and direct I/O (as `power`, and java, mvn)"""
    install.java()
    install.loop_devices([*image.TOOLS, *image.XFS_TOOLS])
    install.volatile_disk()
    program("fallback.py")


@step(Gate.FULL, 300, Build.RELEASE)
def test_hostile(program):
    """garbage, half frames, bombs, ten thousand connections, clients that never read: each harms only itself"""
    # Its limits on memory and time hold for an optimized broker.
    program("hostile.py")


@step(Gate.NIGHT, 1800, Build.RELEASE)
def test_hostile_long(program):
    """`hostile`, each attack for half a minute"""
    program("hostile.py", "--long")


@step(Gate.NIGHT, 1200, Build.DEV)
def test_ingest(program):
    """backlogs are shared fairly on any number of shards, and memory limits are reported"""
    install.java()
    program("ingest.py")


@step(Gate.NIGHT, 900, Build.RELEASE)
def test_memory(program):
    """producers, groups, connections, partitions and segments stay within --memory, also together under a cgroup limit"""
    # An unoptimized broker is too slow to reach the limits.
    program("memory.py")


@step(Gate.NIGHT, 3600, Build.RELEASE)
def test_memory_long(program):
    """`memory` on three nodes, all loads together for a quarter of an hour"""
    program("memory.py", "--nodes", NODES, "--soak-seconds", 900)
