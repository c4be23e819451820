"""Brokers on hosts of their own keep their node IDs and their cluster while disks, addresses and DNS records change."""

import argparse
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import suppress
from functools import partial
from pathlib import Path

import broker
import shell
from hosts import Hosts, address
from image import enter_namespace, run
from paths import MILLRACE
from report_lines import Lines, demand
from routing import fetch_metadata

NODES = (1, 2, 3)
SPARE = 4
NAMES = {1: "one.example", 2: "two.example", 3: "three.example", SPARE: "four.example"}
SEEDS = ",".join(NAMES[host] for host in NODES)
GATEWAY = address(254)
TIMEOUT_SECONDS = 120


def named(host, *flags):
    return ["--listen", "0.0.0.0:9092", "--advertise", NAMES[host], *flags]


def founder(host):
    return named(host, "--cluster-seeds", SEEDS)


def grown(host):
    return named(host, *(["--peer-listen", "0.0.0.0:9191"] if host == 1 else ["--cluster-seeds", NAMES[1]]))


class Node(broker.Millrace):
    def __init__(self, site, host):
        super().__init__(f"identity-{host}", site.binary)
        self.prefix = site.hosts.command(host)
        self.size = ["--shards", str(site.shards), "--memory", f"{64 + 64 * site.shards}MiB"]

    def command(self):
        return [*self.prefix, self.binary, "serve", "--data-dir", self.data_dir, *self.size, *self.options]

    def wipe(self):
        self.end()
        shutil.rmtree(self.data_dir)


class Site:
    """Four hosts that share an /etc/hosts with this program."""

    def __init__(self, binary, shards):
        self.binary, self.shards, self.hosts = binary, shards, Hosts(len(NAMES))
        self.dns = Path(tempfile.mkdtemp(prefix="millrace-")) / "hosts"
        self.dns.touch()
        run("mount", "--bind", self.dns, "/etc/hosts")
        self.nodes, self.ips, self.records = {}, {}, []

    def case(self, scenario):
        self.nodes, self.records = {host: Node(self, host) for host in NAMES}, []
        for host in NAMES:
            self.move(host, address(host))
        self.publish(NAMES)
        try:
            scenario(self)
        finally:
            for node in self.nodes.values():
                node.remove()

    def move(self, host, ip):
        self.ips[host] = ip
        run("ip", "-n", self.hosts.name(host), "addr", "flush", "dev", "eth0", "scope", "global")
        run("ip", "-n", self.hosts.name(host), "addr", "add", f"{ip}/24", "dev", "eth0")
        for name in map(self.hosts.name, NAMES):
            run("ip", "-n", name, "neigh", "flush", "all")
        run("ip", "neigh", "flush", "all")

    def publish(self, names, more=""):
        self.dns.write_text(more + "127.0.0.1 localhost\n" + "".join(f"{self.ips[host]} {name}\n" for host, name in names.items()))

    def launch(self, hosts, flags):
        for host in hosts:
            self.nodes[host].options = flags(host)
            self.nodes[host].start(wait=False)

    def stop(self, hosts):
        for host in hosts:
            self.nodes[host].kill()

    def wait_for(self, what, hosts, condition):
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while True:
            logs = " / ".join(shell.tail(self.nodes[host].log, 2) for host in hosts)
            demand(all(self.nodes[host].alive() for host in hosts), f"a node exited: {logs}")
            with suppress(OSError):
                if condition():
                    return
            demand(time.monotonic() < deadline, f"timed out waiting for {what}: {logs}")
            time.sleep(0.1)

    def cli(self, host, *arguments, text=""):
        command = [self.binary, *arguments, "-b", f"{self.ips[host]}:9092"]
        return subprocess.run(command, input=text, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)

    def check(self, hosts=NODES):
        """Nodes 1 to 3 vote and are in every ISR, and the cluster takes another record and has all earlier ones."""

        def is_complete():
            views = [fetch_metadata(f"{self.ips[host]}:9092") for host in hosts]
            isrs = [state.isr for view in views for state in view.partitions.values()]
            status = self.cli(hosts[0], "cluster", "status")
            has_voters = status.returncode == 0 and re.search(r"voters +1,2,3\b", status.stdout)
            return has_voters and all(sorted(ids) == list(NODES) for ids in isrs + [view.brokers for view in views])

        self.wait_for("a complete cluster", hosts, is_complete)
        self.records.append(f"record {len(self.records)}")
        produced = self.cli(hosts[0], "produce", "t", text=self.records[-1])
        demand(produced.returncode == 0, produced.stderr)
        found = self.cli(hosts[-1], "consume", "t", "--exit-at-end")
        demand(sorted(found.stdout.splitlines()) == self.records, f"{found.stdout!r} {found.stderr}")

    def build(self, flags):
        first = self.nodes[1]
        if "--cluster-seeds" not in flags(1):
            # The cluster grows from a single broker.
            self.launch([1], lambda _: [])
            self.wait_for("the single broker", [1], lambda: "admin on" in first.output())
            first.stop()
        self.launch(NODES, flags)
        self.check()

    def rejection(self, host, flags):
        self.launch([host], lambda _: flags)
        demand(self.nodes[host].process.wait(TIMEOUT_SECONDS) == 1, "the node did not exit with 1")
        return self.nodes[host].output()


def disks_are_lost_in_turn(flags, site):
    site.build(flags)
    for host in reversed(NODES):
        site.nodes[host].wipe()
        site.launch([host], flags)
        site.check()


def by_ip(site, host):
    return ["--cluster-seeds", ",".join(site.ips[other] for other in NODES), "--listen", f"{site.ips[host]}:9092"]


def one_node_gets_another_ip(site):
    site.build(lambda host: ["--peer-listen", site.ips[1]] if host == 1 else ["--cluster-seeds", site.ips[1]])
    site.stop([3])
    site.move(3, address(13))
    site.launch([3], lambda _: ["--cluster-seeds", site.ips[1]])
    site.check()


def all_nodes_get_other_ips(site):
    site.build(partial(by_ip, site))
    site.stop(NODES)
    for host in NODES:
        site.move(host, address(10 + host))
    site.build(partial(by_ip, site))


def names_stay_and_ips_rotate(site):
    site.build(founder)
    site.stop(NODES)
    for host in NODES:
        site.move(host, address(host % 3 + 1))
    site.publish(NAMES)
    site.build(founder)


def names_have_an_unreachable_ipv6_address(site):
    site.publish(NAMES, "".join(f"fd00::{host} {name}\n" for host, name in NAMES.items()))
    site.build(founder)


def own_name_resolves_late(site):
    site.publish({host: NAMES[host] for host in (1, 2)})
    site.launch(NODES, founder)
    site.wait_for("node 3 to report its name", NODES, lambda: f"{NAMES[3]}:9191 does not resolve" in site.nodes[3].output())
    site.publish(NAMES)
    site.check()


def seeds_are_in_another_order(site):
    site.build(lambda host: named(host, "--cluster-seeds", ",".join(NAMES[(host + step) % 3 + 1] for step in range(3))))


def forward(listener, target):
    """Publishes a port, as Docker's proxy does."""

    def copy(source, sink):
        with suppress(OSError):
            while data := source.recv(65536):
                sink.sendall(data)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    while True:
        outer, _ = listener.accept()
        try:
            inner = socket.create_connection(target)
        except OSError:
            outer.close()
            continue
        for ends in ((outer, inner), (inner, outer)):
            threading.Thread(target=copy, args=ends, daemon=True).start()


def peer_ports_are_published(site):
    published = {}
    for host in NODES:
        listener = socket.create_server((GATEWAY, 0))
        published[host] = f"{GATEWAY}:{listener.getsockname()[1]}"
        threading.Thread(target=forward, args=(listener, (site.ips[host], 9191)), daemon=True).start()
    seeds = ["--cluster-seeds", ",".join(published.values())]
    disks_are_lost_in_turn(lambda host: named(host, *seeds, "--peer-listen", "0.0.0.0", "--peer-advertise", published[host]), site)


def machine_is_replaced_under_its_name(site):
    site.build(founder)
    site.stop([3])
    site.publish({1: NAMES[1], 2: NAMES[2], SPARE: NAMES[3]})
    site.launch([SPARE], lambda _: founder(3))
    site.check((1, 2, SPARE))


def late_mount_costs_no_disk(site):
    site.build(founder)
    site.stop([3])
    disk = site.nodes[3].data_dir
    unmounted = disk.rename(f"{disk}-unmounted")
    site.launch([3], founder)
    site.check()
    site.nodes[3].wipe()
    unmounted.rename(disk)
    site.launch([3], founder)
    site.check()


def cloned_machine_is_rejected(site):
    site.build(founder)
    site.stop([3])
    shutil.copytree(site.nodes[3].data_dir, site.nodes[SPARE].data_dir, dirs_exist_ok=True)
    site.launch([3], founder)
    site.check()
    output = site.rejection(SPARE, founder(SPARE))
    demand(f"running at {NAMES[3]}:9191 with a copy" in output, output)
    site.check()


def main():
    enter_namespace("--net")
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--broker", default="millrace", choices=["millrace"])
    parser.add_argument("--binary", type=Path, default=MILLRACE)
    parser.add_argument("--shards", type=int, default=1)
    parser.add_argument("--only", default="", help="a part of the names of the cases to run")
    arguments = parser.parse_args()
    cases = {f"disks_are_lost_in_turn_{flags.__name__}": partial(disks_are_lost_in_turn, flags) for flags in (founder, grown)}
    others = (
        one_node_gets_another_ip,
        all_nodes_get_other_ips,
        names_stay_and_ips_rotate,
        names_have_an_unreachable_ipv6_address,
        own_name_resolves_late,
        seeds_are_in_another_order,
        peer_ports_are_published,
        machine_is_replaced_under_its_name,
        late_mount_costs_no_disk,
        cloned_machine_is_rejected,
    )
    cases.update({case.__name__: case for case in others})
    lines, site = Lines(), Site(arguments.binary, arguments.shards)
    for name, scenario in cases.items():
        if arguments.only in name:
            lines.case(name, partial(site.case, scenario))
    shutil.rmtree(site.dns.parent)
    return lines.finish()


if __name__ == "__main__":
    sys.exit(main())
