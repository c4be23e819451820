"""The steps for the console, /api/v1 and the schema registry."""

import install
from cluster import NODES
from paths import CLIENTS
from steps import Build, Gate, step


@step(Gate.QUICK, 900, Build.DEV)
def test_api(program):
    """/api/v1: figures, record searches, offset resets, authentication and ACLs (needs curl)"""
    install.need("curl")
    program(CLIENTS / "console" / "suite.py", "--nodes", 1, "--shards", 2, "--topics", 20, "--no-browser")


@step(Gate.FULL, 900, Build.DEV)
def test_console(program):
    """`api` and every screen in Chromium, on one node with 120 topics (needs curl, chromium)"""
    install.need("curl")
    install.browser_driver()
    program(CLIENTS / "console" / "suite.py", "--nodes", 1, "--shards", 2, "--topics", 120)


@step(Gate.NIGHT, 1500, Build.DEV)
def test_console_on_cluster(program):
    """`console` on three nodes with 1,000 topics and 500 groups, also while nodes fail"""
    install.need("curl")
    install.browser_driver()
    program(CLIENTS / "console" / "suite.py", "--nodes", NODES)


@step(Gate.QUICK, 900, Build.DEV)
def test_registry(program):
    """the schema registry, schema validation and records over HTTP (needs curl and openssl)"""
    install.need("curl", "openssl")
    program(CLIENTS / "registry" / "suite.py", "--nodes", 1)


@step(Gate.NIGHT, 900, Build.DEV)
def test_registry_on_cluster(program):
    """`registry` on three nodes, with failovers"""
    install.need("curl")
    program(CLIENTS / "registry" / "suite.py", "--nodes", NODES)


@step(Gate.NIGHT, 900, Build.DEV)
def test_serializers(program):
    """serializers in four languages exchange Avro, JSON Schema and Protobuf records (needs java, mvn, node, go, gcc)"""
    install.need("curl")
    install.serializers()
    program(CLIENTS / "serializers" / "suite.py")
