"""Answers that are not Kafka's yet. What is mended fails the step until its entry is taken out here."""

from answers_compare import Allowed

CODE = "another error code"
# The properties file of the reference broker has them.
OF_REFERENCE = [
    "controller.listener.names",
    "controller.quorum.bootstrap.servers",
    "listener.security.protocol.map",
    "offsets.topic.replication.factor",
    "process.roles",
    "transaction.state.log.*",
]

OPEN = [
    # Settings.
    *(
        Allowed("DescribeConfigs", f"results/1/configs/{name}/*", "only Kafka is given it", "settings-of-brokers")
        for name in OF_REFERENCE
    ),
    Allowed("DescribeConfigs", "results/1/configs/listeners/*", "cannot be changed at run time", "settings-of-brokers"),
    Allowed("DescribeConfigs", "results/1/configs/log.cleaner.io.max.*", "spelt another way", "settings-of-brokers"),
    *(
        Allowed("DescribeConfigs", f"results/1/configs/{name}", "each has its own loggers", "settings-of-brokers")
        for name in ["millrace*", "org.apache.kafka.*", "root/*"]
    ),
    Allowed("IncrementalAlterConfigs", "responses/*/errorCode", CODE, "settings-of-brokers", always=False),
    Allowed("*Configs", "*", "no metrics of clients", "settings-of-metrics"),
    # The cluster and its topics.
    Allowed("UpdateFeatures", "errorCode", "transaction.version cannot be lowered", "features"),
    # Records.
    Allowed("Produce", "*", "a partition that is named twice gets both batches", "where"),
    Allowed("*", "*", "offsets within a batch have to be 0, 1, 2 ...", "wrong-counts"),
    # Groups.
    Allowed("DescribeGroups", "groups/*/memberAssignment/*", "left out in a downgrade", "downgraded", always=False),
    Allowed("DescribeShareGroupOffsets", "groups/*/startOffset", "told sooner than by Kafka"),
    # Transactions.
    Allowed("DeleteGroups", "*/errorCode", "a group whose offsets were all deleted", "offsets-in-transactions"),
]

# Where there are several nodes of each.
OPEN_AMONG_NODES = [
    Allowed("Fetch", "responses/*", "followers serve only consumers with a rack", flow="nodes-followers"),
    Allowed("Fetch", "nodeEndpoints/*", "followers serve only consumers with a rack", flow="nodes-followers"),
]
