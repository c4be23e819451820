"""The steps for replication, cluster operations and upgrades."""

import hosts
import image
import install
from steps import CARGO_LANE, Build, Gate, step


def need_hosts_with_disks():
    install.need_root("a network of its own")
    install.need(*hosts.TOOLS, "java")
    install.loop_devices(image.TOOLS)


@step(Gate.FULL, 600, Build.DEV)
def test_failover(program, seed):
    """three brokers on both I/O backends, killed and frozen under load, and given certificates"""
    program("failover.py", *seed)
    program("peer_tls.py", *seed)


@step(Gate.FULL, 1200, Build.DEV)
def test_intact_copies(program):
    """corrupt replicas repair each other, and records that a replica has set aside are produced again"""
    program("intact_copies.py")


@step(Gate.FULL, 2400, Build.DEV)
def test_replica_recovery(program):
    """no acknowledged record is lost when a replica restarts with an old, empty or truncated data directory"""
    program("replica_recovery.py")


@step(Gate.FULL, 1200, Build.DEV)
def test_leader_changes(program):
    """leader changes lose no record that was acknowledged with acks=1 or write.caching"""
    program("leader_changes.py")


@step(Gate.NIGHT, 600, Build.DEV)
def test_lagging_follower(program):
    """a follower behind a slow link leaves the ISR, and is not elected (needs root)"""
    need_hosts_with_disks()
    program("leader_changes.py", "--slow-link")


@step(Gate.NIGHT, 1200, Build.DEV)
def test_node_operations(program):
    """nodes join, leave and restart under librdkafka, Java and franz-go; follower fetching; quorum recovery (needs java, mvn, go)"""
    install.java()
    install.reference_tools()
    install.go_client()
    program("node_operations.py")


@step(Gate.FULL, 1200, Build.DEV)
def test_cluster_recovery(program):
    """forced removals, quorum recoveries, restores and new nodes keep the records that some disk has"""
    program("cluster_recovery.py")


@step(Gate.FULL, 900, Build.DEV)
def test_internal_topics(program):
    """internal topics are protected, and no producer ID or schema ID is issued twice (needs java, mvn)"""
    install.reference_broker()
    program("internal_topics.py")


@step(Gate.FULL, 900, Build.DEV)
def test_identity(program):
    """nodes keep their IDs and their cluster while disks, addresses and DNS records change (needs root)"""
    install.need_root("a network of its own")
    install.need(*hosts.TOOLS)
    program("identity.py")


@CARGO_LANE
@step(Gate.FULL, 2400, Build.RELEASE, Build.OLD_RELEASE)
def test_upgrade(program):
    """rolling upgrade and rollback under load, from the previous release (needs git)"""
    # Its 8 MiB metadata commands stall an unoptimized broker for longer than a session.
    program("upgrade.py", "--scenario", "rolling")


@step(Gate.NIGHT, 1200, Build.RELEASE, Build.OLD_RELEASE)
def test_upgrade_dead_member(program):
    """an upgrade is finalized without a dead member, which then returns (needs git)"""
    program("upgrade.py", "--scenario", "dead_member")


@step(Gate.FULL, 1800, Build.DEV)
def test_compatibility(program):
    """earlier releases' flags, settings, routes, metrics and JSON fields remain (needs openssl)"""
    install.need("openssl")
    program("compatibility.py")


@step(Gate.NIGHT, 600, Build.DEV)
def test_fitness(program):
    """three client libraries go on while a node has a stalled disk or a broken link (needs root, loop devices, Java and Go)"""
    need_hosts_with_disks()
    install.need("nft", "curl", *image.XFS_TOOLS)
    install.java()
    install.go_client()
    program("fitness.py")


@step(Gate.NIGHT, 600, Build.DEV)
def test_network(program, seed):
    """three brokers on hosts of their own while links, a disk and brokers fail (needs root, loop devices, java, mvn)"""
    need_hosts_with_disks()
    install.reference_tools()
    program("network.py", *seed)


@step(Gate.NIGHT, 5400, Build.DEV)
def test_network_long(program, seed):
    """`network` for half an hour"""
    need_hosts_with_disks()
    install.reference_tools()
    program("network.py", "--rounds", 20, *seed)


@step(Gate.NIGHT, 900, Build.DEV)
def test_anomalies(program, seed):
    """random clients of three brokers while everything fails, searched for what Jepsen looks for (as `network`, and gcc)"""
    need_hosts_with_disks()
    install.need("gcc")
    install.java()
    program("anomalies.py", *seed)


@step(Gate.NIGHT, 7200, Build.DEV)
def test_anomalies_long(program, seed):
    """`anomalies` for an hour"""
    need_hosts_with_disks()
    install.need("gcc")
    install.java()
    program("anomalies.py", "--minutes", 60, *seed)
