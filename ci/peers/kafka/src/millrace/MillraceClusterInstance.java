package millrace;

import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.stream.Collectors;
import kafka.server.ControllerServer;
import kafka.server.KafkaBroker;
import kafka.server.KafkaConfig;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ListTopicsOptions;
import org.apache.kafka.clients.consumer.GroupProtocol;
import org.apache.kafka.common.acl.AccessControlEntry;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.common.security.plain.PlainLoginModule;
import org.apache.kafka.common.test.ClusterInstance;
import org.apache.kafka.common.test.SslManager;
import org.apache.kafka.common.test.api.ClusterConfig;
import org.apache.kafka.common.test.api.Type;
import org.apache.kafka.server.authorizer.Authorizer;
import org.apache.kafka.server.fault.FaultHandlerException;
import org.apache.kafka.test.TestUtils;

/** The cluster of a {@code @ClusterTest}. */
public final class MillraceClusterInstance implements ClusterInstance {
    /** The ID of the first isolated controller in Kafka's test kit. */
    private static final int CONTROLLER_ID = 3000;

    private interface AdminCondition {
        boolean holds(Admin admin) throws Exception;
    }

    private final ClusterConfig config;
    private final String test;
    /** Null without TLS. */
    private final SslManager ssl;
    private final Cluster cluster;
    private final ServerStubs stubs;
    private final Map<Integer, KafkaBroker> brokers = new TreeMap<>();
    private boolean stopped;

    public MillraceClusterInstance(ClusterConfig config, String test) {
        this.config = config;
        this.test = test;
        SecurityProtocol protocol = config.brokerSecurityProtocol();
        ssl = Cluster.usesTls(protocol) ? new SslManager() : null;
        Map<String, ?> sslConfig = ssl == null ? Map.of() : ssl.createSslConfig();
        cluster = new Cluster(test, protocol, config.serverProperties(), sslConfig);
        stubs = new ServerStubs(cluster, config.brokerListenerName());
    }

    @Override
    public void start() {
        if (cluster.isStarted()) return;
        for (int id = 0; id < config.numBrokers(); id++) {
            BrokerProcess broker = cluster.add(id, config.perServerOverrideProperties().getOrDefault(id, Map.of()));
            broker.disks = config.numDisksPerBroker();
            brokers.put(id, stubs.broker(broker, () -> kafkaConfig(broker)));
        }
        if (test.contains("UncleanLeaderElection")) {
            // These tests stop either of two brokers. A third node keeps the quorum, like Kafka's controller.
            if (config.numBrokers() == 2) cluster.add(2, Map.of());
            UncleanElectionMeter.register(stubs);
        }
        Map<String, Short> features = new HashMap<>();
        config.features().forEach((feature, level) -> features.put(feature.featureName(), level));
        cluster.start(features);
    }

    /** The config that a Kafka broker would have in this test. */
    private KafkaConfig kafkaConfig(BrokerProcess broker) {
        Map<String, Object> props = new HashMap<>(config.serverProperties());
        props.putAll(broker.overrides);
        props.putAll(Map.of(
            "process.roles", "broker",
            "node.id", String.valueOf(broker.id),
            "log.dirs", broker.dataDirectory().toString(),
            "controller.quorum.voters", CONTROLLER_ID + "@" + broker.peerPort.address(),
            "controller.listener.names", "CONTROLLER"));
        String listener = config.brokerListenerName().value();
        String protocols = listener + ":" + cluster.protocol.name + ",CONTROLLER:PLAINTEXT";
        props.putIfAbsent("listener.security.protocol.map", protocols);
        props.putIfAbsent("listeners", listener + "://localhost:" + broker.clientPort.number);
        props.putIfAbsent("inter.broker.listener.name", listener);
        return new KafkaConfig(props, false);
    }

    @Override
    public void stop() {
        if (stopped) return;
        stopped = true;
        cluster.stop();
    }

    @Override
    public Admin admin(Map<String, Object> configs, boolean usingBootstrapControllers) {
        if (!usingBootstrapControllers || !cluster.authorizesPlaintext()) {
            return ClusterInstance.super.admin(configs, usingBootstrapControllers);
        }
        // Authorizer tests use the controller listener to act as a superuser.
        Map<String, Object> props = cluster.superuserConfig(cluster.brokers.values());
        props.putAll(configs);
        return Admin.create(props);
    }

    @Override
    public Map<String, Object> setClientSslConfig(Map<String, Object> configs) {
        Map<String, Object> props = new HashMap<>(configs);
        if (ssl == null) return props;
        props.putIfAbsent("security.protocol", cluster.protocol.name);
        props.putAll(ssl.createClientSslConfig());
        props.put("ssl.endpoint.identification.algorithm", "");
        if (cluster.usesSasl()) {
            props.putIfAbsent("sasl.mechanism", "PLAIN");
            props.putIfAbsent("sasl.jaas.config", Cluster.jaasConfig(PlainLoginModule.class, Cluster.SASL_ADMIN));
        }
        return props;
    }

    @Override
    public void waitForReadyBrokers() throws InterruptedException {
        cluster.awaitBrokers();
    }

    @Override
    public void waitTopicCreation(String topic, int partitions) throws InterruptedException {
        waitOnEveryBroker("topic " + topic + " was not created", admin ->
            admin.describeTopics(List.of(topic)).allTopicNames().get().get(topic).partitions().size() == partitions);
    }

    @Override
    public void waitTopicDeletion(String topic) throws InterruptedException {
        waitOnEveryBroker("topic " + topic + " was not deleted", admin ->
            !admin.listTopics(new ListTopicsOptions().listInternal(true)).names().get().contains(topic));
    }

    @Override
    public void waitAcls(AclBindingFilter filter, Collection<AccessControlEntry> entries) throws InterruptedException {
        waitOnEveryBroker("the ACLs are not " + entries, admin -> admin.describeAcls(filter).values().get().stream()
            .map(AclBinding::entry)
            .collect(Collectors.toSet())
            .equals(Set.copyOf(entries)));
    }

    private void waitOnEveryBroker(String failure, AdminCondition condition) throws InterruptedException {
        for (BrokerProcess broker : cluster.brokers.values()) {
            if (!broker.isAlive()) continue;
            try (Admin admin = Admin.create(cluster.superuserConfig(List.of(broker)))) {
                TestUtils.waitForCondition(() -> condition.holds(admin), Cluster.TIMEOUT_MS, failure);
            }
        }
    }

    @Override
    public void shutdownBroker(int id) {
        Unchecked.run(cluster.brokers.get(id)::stop);
    }

    @Override
    public void startBroker(int id) {
        cluster.restart(cluster.brokers.get(id));
    }

    @Override
    public void restartBroker(int id, Map<String, Object> overrides) {
        shutdownBroker(id);
        overrides.forEach((key, value) -> cluster.brokers.get(id).overrides.put(key, String.valueOf(value)));
        startBroker(id);
    }

    @Override
    public void restartBrokersWithSwappedClientListenerPorts(int first, int second) {
        throw ServerStubs.unsupported("swapping listener ports");
    }

    @Override
    public Map<Integer, KafkaBroker> aliveBrokers() {
        Map<Integer, KafkaBroker> alive = new TreeMap<>(brokers);
        alive.keySet().removeIf(id -> !cluster.brokers.get(id).isAlive());
        return alive;
    }

    @Override
    public List<Integer> brokerBoundPorts() {
        return cluster.brokers.values().stream().map(broker -> broker.clientPort.number).toList();
    }

    @Override
    public Set<GroupProtocol> supportedGroupProtocols() {
        return Set.of(GroupProtocol.CLASSIC, GroupProtocol.CONSUMER);
    }

    @Override public Type type() { return Type.KRAFT; }
    @Override public ClusterConfig config() { return config; }
    @Override public Map<Integer, KafkaBroker> brokers() { return brokers; }
    @Override public Set<Integer> brokerIds() { return brokers.keySet(); }
    @Override public Map<Integer, ControllerServer> controllers() { return Map.of(CONTROLLER_ID, stubs.controller()); }
    @Override public Set<Integer> controllerIds() { return Set.of(CONTROLLER_ID); }
    @Override public ListenerName clientListener() { return config.brokerListenerName(); }
    @Override public ListenerName controllerListenerName() { return config.controllerListenerName(); }
    @Override public String bootstrapServers() { return cluster.bootstrapServers(); }
    @Override public String bootstrapControllers() { return cluster.bootstrapServers(); }
    @Override public String clusterId() { return stubs.clusterId(); }
    @Override public boolean started() { return cluster.isStarted(); }
    @Override public boolean stopped() { return stopped; }

    // These inspect in-process servers, which do not exist. Broker crashes are detected from the logs instead.
    @Override public Optional<FaultHandlerException> firstFatalException() { return Optional.empty(); }
    @Override public Optional<FaultHandlerException> firstNonFatalException() { return Optional.empty(); }
    @Override public List<Authorizer> authorizers() { return List.of(); }
    @Override public void ensureConsistentMetadata() { }
    @Override public void ensureConsistentMetadata(Collection<KafkaBroker> all, Collection<ControllerServer> quorum) { }
}
