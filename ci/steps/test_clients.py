"""The steps that run Kafka's clients and tools, and the tests of other projects."""

import broker
import install
import pytest
from cluster import NODES, Local
from paths import CLIENTS, VENV_PYTHON
from steps import DEFAULT_PORTS_LANE, Build, Gate, step

SUITES = ["kafka_python", "confluent", "aiokafka", "java", "kafka_tools"]
# The shards of the reference server, with the memory that fits a test machine.
REFERENCE_SIZES = ["--shards", "64", "--memory", "8GiB"]
# Kafka's default of 3 s, in which more members may come, is for groups larger than those of the suites.
REBALANCE_DELAY = ["--set", "group.initial.rebalance.delay.ms=100"]


def install_suite(name):
    """Returns the command of a client suite, and its environment."""
    if name == "java":
        install.java()
        return ["java", "-Xmx512m", "-cp", f"{install.JAVA_CLASSES}:{install.JAVA_LIBS}/*", "Suite"], {}
    env = {}
    if name == "kafka_tools":
        install.reference_tools()
        env = {"TOOLS_LIBS": str(install.TOOLS_LIBS), "TOOLS_RUNNER": str(CLIENTS / "tools" / "Tools.java")}
    return [VENV_PYTHON, CLIENTS / "python" / f"suite_{name}.py"], env


@pytest.fixture
def suite(pytestconfig, monkeypatch, run, tally, binary, logs):
    """Runs a client suite against brokers of its own, whose clean stop is one more test.

    `cores` shards of one node are advertised as brokers. Apache Kafka is always one broker.
    """
    monkeypatch.setattr(broker, "LOGS", logs)

    def suite(name, nodes=1, cores=1, sizes=()):
        command, env = install_suite(name)
        if pytestconfig.option.broker == "kafka":
            install.reference_broker()
            process, nodes, cores = broker.Kafka(name), 1, 1
        elif nodes > 1:
            process = Local(name, binary, REBALANCE_DELAY, sizes).with_mixed_backends()
        else:
            advertised = ["--shards", cores, "--advertise-cores"] if cores > 1 else []
            process = broker.Millrace(name, binary, options=[*REBALANCE_DELAY, *advertised, *sizes])
        try:
            process.start()
            tally.count_lines(*run(*command, process.bootstrap.split(",")[0], env={**env, "BROKERS": str(nodes * cores)}))
            if cores > 1:
                # A client that follows the metadata always talks to the shard that has the partition.
                crossed = process.metric("millrace_requests_crossed_total")
                assert crossed and not any(crossed.values()), f"requests for another shard: {crossed}"
                tally.passed += 1
            process.stop()
            tally.passed += 1
        finally:
            process.remove()

    return suite


@step(Gate.NIGHT, 600)
def test_install(tally):
    """installs the Java client, which the steps otherwise do on first use"""
    install.java()
    tally.notes.append("done")


@step(Gate.QUICK, 900, Build.DEV)
def test_kafka_python(suite):
    """the client suite of kafka-python"""
    suite("kafka_python")


@step(Gate.QUICK, 900, Build.DEV)
def test_confluent(suite):
    """the client suite of confluent-kafka (librdkafka); each shard is advertised as a broker"""
    suite("confluent", cores=2)


@step(Gate.QUICK, 900, Build.DEV)
def test_aiokafka(suite):
    """the client suite of aiokafka, against eight shards behind one address"""
    suite("aiokafka", sizes=["--shards", "8", "--memory", "1024MiB"])


@step(Gate.NIGHT, 900, Build.DEV)
def test_java(suite):
    """the Java client suite (needs java, mvn)"""
    suite("java")


@step(Gate.FULL, 900, Build.DEV)
def test_kafka_tools(suite):
    """Kafka's own command-line tools (needs java, mvn)"""
    suite("kafka_tools")


@step(Gate.QUICK, 1200, Build.DEV)
def test_java_on_cluster(suite):
    """the Java suite, against three nodes"""
    suite("java", NODES)


@step(Gate.NIGHT, 900, Build.DEV)
def test_confluent_on_cluster(suite):
    """the confluent-kafka suite, against three nodes"""
    suite("confluent", NODES)


@step(Gate.NIGHT, 900, Build.DEV)
@pytest.mark.parametrize("name", SUITES)
def test_suites_on_cluster(suite, name):
    """all client suites, against three nodes"""
    suite(name, NODES)


@step(Gate.NIGHT, 900, Build.DEV)
@pytest.mark.parametrize("name", SUITES)
@pytest.mark.parametrize("nodes", [1, NODES])
def test_suites_on_64_shards(suite, name, nodes):
    """all client suites, against one node and three with 64 shards each"""
    suite(name, nodes, sizes=REFERENCE_SIZES)


@step(Gate.FULL, 300, Build.DEV)
@DEFAULT_PORTS_LANE
def test_seed(program):
    """the first example: ten records with the Python client's defaults on port 9092"""
    program("seed.py")


@step(Gate.FULL, 300, Build.DEV)
def test_groups_restart(pytestconfig, program):
    """offsets and members of consumer groups when the broker stops or is killed"""
    if pytestconfig.option.broker == "kafka":
        install.reference_broker()
    program(CLIENTS / "python" / "suite_restart.py")


@step(Gate.NIGHT, 1800, Build.DEV)
@DEFAULT_PORTS_LANE
def test_peers(program):
    """the tests that other projects ship in their packages: kafka-python, the crate rdkafka, some of franz-go (needs go)"""
    program("peers.py")


@step(Gate.NIGHT, 3600, Build.DEV)
@DEFAULT_PORTS_LANE
def test_peers_all(program):
    """`peers` in full, with librdkafka's tests of logins; also as --peers (needs go)"""
    program("peers.py", "--all")


@step(Gate.FULL, 900, Build.DEV)
def test_kafka_tests(program):
    """a selection of Apache Kafka's own integration tests, with Millrace as their brokers (needs java, mvn)"""
    install.kafka_tests()
    program("kafka_suite.py")


@step(Gate.NIGHT, 7200, Build.DEV)
def test_kafka_tests_all(program):
    """every class in ci/peers/kafka/classes.txt (needs java, mvn)"""
    install.kafka_tests()
    program("kafka_suite.py", "--all")


@step(Gate.FULL, 900, Build.DEV)
def test_answers(program):
    """Apache Kafka and Millrace answer the same requests alike, field by field (needs java, mvn)"""
    install.asker()
    program("answers.py")


@step(Gate.NIGHT, 900, Build.DEV)
def test_answers_with_rights(program):
    """`answers` as users with few permissions"""
    install.asker()
    program("answers.py", "--rights")


@step(Gate.NIGHT, 900, Build.DEV)
def test_answers_on_cluster(program):
    """`answers` with three nodes of each"""
    install.asker()
    program("answers.py", "--nodes", NODES)


@step(Gate.NIGHT, 3600, Build.DEV)
def test_answers_long(program):
    """`answers` in every version of every request, and the slow flows"""
    install.asker()
    program("answers.py", "--long")


@step(Gate.NIGHT, 600, Build.DEV)
def test_reassignment_answers(program):
    """Apache Kafka and Millrace, four nodes each, get the same reassignment requests (needs java, mvn)"""
    install.asker()
    program("reassignment_answers.py")


@step(Gate.FULL, 300, Build.DEV)
def test_security(program):
    """TLS, logins and access control of a real broker (needs openssl)"""
    install.need("openssl")
    program("security.py")


@step(Gate.FULL, 300, Build.DEV)
def test_logins(program):
    """the clients of Java, Python and Node, and Kafka's tools, by every way to come in (needs openssl, java, mvn, node, npm)"""
    install.need("openssl")
    install.java()
    install.node()
    install.reference_tools()
    program("logins.py")


@step(Gate.FULL, 600, Build.DEV)
def test_streams(program, seed):
    """Kafka Streams counts words exactly once while it and the broker are killed (needs java, mvn)"""
    install.streams()
    program("streams.py", *seed)


@step(Gate.NIGHT, 900, Build.DEV)
def test_streams_on_cluster(program, seed):
    """`streams` on three brokers, killed in turn"""
    install.streams()
    program("streams.py", "--nodes", NODES, *seed)


@step(Gate.NIGHT, 2400, Build.DEV)
def test_streams_long(program, seed):
    """`streams` for several minutes, with two processes"""
    install.streams()
    program("streams.py", "--long", *seed)


@step(Gate.NIGHT, 600, Build.DEV)
def test_connect(program):
    """Kafka Connect moves files, stopped and killed in the middle (needs java, mvn)"""
    install.connect()
    program("connect.py")


@step(Gate.NIGHT, 900, Build.DEV)
def test_connect_on_cluster(program):
    """`connect` on three brokers, killed in turn"""
    install.connect()
    program("connect.py", "--nodes", NODES)


@step(Gate.NIGHT, 2400, Build.DEV)
def test_connect_long(program):
    """`connect` for several minutes, the broker killed too"""
    install.connect()
    program("connect.py", "--long")


@step(Gate.FULL, 600, Build.DEV)
def test_torture(program, seed):
    """transactions copy records exactly once while clients and the broker are killed (needs java, mvn)"""
    install.java()
    program("torture.py", *seed)


@step(Gate.NIGHT, 900, Build.DEV)
def test_torture_on_cluster(program, seed):
    """`torture` on three brokers, killed in turn"""
    install.java()
    program("torture.py", "--nodes", NODES, *seed)


@step(Gate.NIGHT, 2400, Build.DEV)
def test_torture_long(program, seed):
    """`torture` for several minutes"""
    install.java()
    program("torture.py", "--long", *seed)
