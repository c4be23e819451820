"""The steps for packages, the manual, examples, alerts and benchmarks."""

import hosts
import image
import install
import old_release
import pytest
from steps import Build, Gate, step


@step(Gate.FULL, 2400, Build.DEV, Build.OLD_RELEASE)
def test_manual(program):
    """the manual's commands as written, on machines in network namespaces (needs root, openssl, java, mvn, git)"""
    install.need_root("a network of its own")
    install.need(*hosts.TOOLS, "openssl")
    install.reference_broker()
    install.reference_tools()
    try:
        old_release.binary()
    except old_release.Unavailable as error:
        pytest.skip(str(error))
    program("manual.py")


@step(Gate.FULL, 600)
def test_repository(program):
    """actionlint on the workflows, and cargo-deny's licences, bans and sources (needs both, or micromamba)"""
    install.repository_tools()
    program("repository.py")


@step(Gate.NIGHT, 600, Build.DIST)
def test_package(program):
    """the Debian package: installed, upgraded and removed in a fresh root (needs root)"""
    install.need_root("a root file system of its own")
    install.need("dpkg-deb", "objdump", "strip", "man", "unshare", "prlimit")
    program("package.py")


@step(Gate.NIGHT, 1800, Build.DIST)
def test_container(program):
    """the image, its Compose files and seccomp profile under bubblewrap (needs root, bwrap, mmdebstrap, libseccomp, docker-compose)"""
    install.container_tools()
    program("container.py")


@step(Gate.NIGHT, 1800, Build.DIST)
def test_chart(program):
    """the Helm chart on a real Kubernetes control plane: rollouts, drains and scaling under load (needs root, bwrap, micromamba)"""
    install.chart_tools()
    install.loop_devices(image.TOOLS)
    program("chart.py")


@step(Gate.NIGHT, 900, Build.DEV)
def test_examples(program):
    """the command of each page in bin/examples, with its results recomputed"""
    program("examples.py")


@step(Gate.NIGHT, 1200, Build.DEV)
def test_alerts(program):
    """each alert rule fires for its fault under a real Prometheus, and the dashboard's queries return data (needs openssl)"""
    install.need("openssl", "prlimit")
    install.prometheus("promtool")
    program("alerts.py")


@step(Gate.NIGHT, 300, Build.DEV)
@pytest.mark.xdist_group("benchmarks")
def test_benchmarks(program):
    """perf/compare-clusters runs against this broker, and perf/compare checks its report paths"""
    program("benchmarks.py")


@step(Gate.NIGHT, 600, Build.DEV)
@pytest.mark.xdist_group("benchmarks")
def test_disk_benchmark(program):
    """perf/compare-disks counts a device's writes, and leaves nothing behind (needs root, loop devices, 6 GiB of memory)"""
    install.loop_devices([*image.TOOLS, *image.XFS_TOOLS])
    program("benchmarks.py", "--disks")
