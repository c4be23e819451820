"""What may differ between the answers of Kafka and of Millrace. An entry that nothing needs any more fails the step."""

from answers_compare import Allowed

# What only Kafka has, by the numbers of the requests.
NOT_SERVED = {
    "controllers are not nodes of their own": [80, 81, 94],
    "coordinators of share groups keep their state without requests": [83, 84, 85, 86, 87],
    "no topology descriptions, which Kafka stores only with a plug-in": [93],
}
FEATURES = {
    "eligible.leader.replicas.version": "no replicas yet",
    "kraft.version": "controllers are not nodes of their own",
}
# Settings with the addresses and folders of each process.
PLACES = ["advertised.listeners", "listeners", "log.dirs"]
# Settings for which Millrace reports what it applies, which is not Kafka's default.
APPLIED = [
    "group.coordinator.rebalance.protocols",
    "group.share.m??.record.lock.duration.ms",
    "metric.reporters",
    "sasl.enabled.mechanisms",
    "sasl.server.max.receive.size",
]

ALLOWED = [
    *(Allowed("ApiVersions", f"apiKeys/{key}", why) for why, keys in NOT_SERVED.items() for key in keys),
    *(Allowed("ApiVersions", f"supportedFeatures/{name}", why) for name, why in FEATURES.items()),
    Allowed("ApiVersions", "finalizedFeatures/kraft.version", FEATURES["kraft.version"]),
    Allowed("ApiVersions", "*Features/millrace.version", "a feature that only Millrace has"),
    *(Allowed("DescribeConfigs", f"results/1/configs/{name}/*value", "each has its own") for name in PLACES),
    Allowed("DescribeConfigs", "results/1/configs/max.connections*", "as many as there are descriptors for", always=False),
    *(Allowed("DescribeConfigs", f"results/1/configs/{name}/*value", "each reports what it applies") for name in APPLIED),
    Allowed("DescribeConfigs", "results/1/configs/socket.request.max.bytes/*value", "as large as there is memory for", always=False),
    Allowed("DescribeConfigs", "results/*/configs/*write.caching", "a setting that only Millrace has"),
    Allowed("CreateTopics", "topics/*/configs/write.caching", "a setting that only Millrace has"),
    *(
        Allowed("StreamsGroupHeartbeat", f"{role}Tasks", "repeated to a member that reports its tasks, in case it lost a response", flow=flow)
        for role in ["active", "standby", "warmup"]
        for flow in ["streams-member*", "streams-standby"]
    ),
    Allowed("StreamsGroupHeartbeat", "endpointInformationEpoch", "a hash of the endpoints, not a counter", flow="streams-endpoints"),
    Allowed("Share*", "responses/*/currentLeader/*", "Kafka says 0 where it has no leader to tell, which may be a node"),
    Allowed("FindCoordinator", "errorMessage", "Kafka says NONE where nothing is wrong"),
    Allowed("DescribeQuorum", "topics/*/leaderEpoch", "each counts its own elections", always=False),
    Allowed("DescribeQuorum", "topics/*/highWatermark", "each has its own metadata log", always=False),
    Allowed("DescribeQuorum", "topics/*/logEndOffset", "each has its own metadata log", always=False),
    Allowed("DescribeQuorum", "topics/*/replicaDirectoryId", "each has its own folder"),
    Allowed("DescribeQuorum", "nodes/1/listeners/*", "controllers have no listener of their own"),
    Allowed("AlterShareGroupOffsets", "*", "no record has an offset below 0", flow="share-negative-offset"),
    Allowed("EndTxn", "errorCode", "PRODUCER_FENCED: the reference lacks the fix of KAFKA-20785", flow="commit-after-timeout"),
]

# Where there are several nodes of each.
PLACED = ["leaderId", "replicaNodes/*", "isrNodes/*"]
MIN_ISR = "the default for three replicas is 2, and 1 in Kafka"
AMONG_NODES = [
    Allowed("*", "controllerId", "Kafka names any node", always=False),
    Allowed("DescribeQuorum", "topics/*/leaderId", "each elects its own", always=False),
    Allowed("DescribeQuorum", "nodes/*/listeners/*", "controllers have no listener of their own", always=False),
    *(Allowed("Metadata", f"topics/*/partitions/*/{name}", "each places replicas itself", flow, always=False) for name in PLACED for flow in ["create*", "grow*", "metadata", "streams-topics"]),
    Allowed("Produce", "responses/*/errorCode", "both may have it on all nodes within so little time, or not", flow="hurried", always=False),
    *(Allowed("CreateTopics", "topics/*/configs/min.insync.replicas/value", MIN_ISR, flow) for flow in ["create", "nodes-admin"]),
    Allowed("DescribeConfigs", "results/*/configs/min.insync.replicas/*value", MIN_ISR, "settings-of-topics"),
]

# Where Kafka is compared with itself.
AMONG_KAFKAS = [Allowed("DescribeConfigs", "*/controller.quorum.bootstrap.servers/*value", "each has its own")]

# Where users may do little.
OF_RIGHTS = [
    Allowed("DescribeShareGroupOffsets", "groups/*/lag", "told sooner than by Kafka", "share-groups", always=False),
    Allowed("DescribeUserScramCredentials", "results/0", "Kafka adds a result for nobody to its refusal", "cluster-nothing"),
    Allowed("ListPartitionReassignments", "topics/*", "Kafka's refusal lists what was asked for, as if it moved", "cluster-nothing"),
]
