package millrace;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import kafka.integration.KafkaServerTestHarness;
import kafka.server.ControllerServer;
import kafka.server.KafkaBroker;
import kafka.server.KafkaConfig;
import scala.jdk.javaapi.CollectionConverters;

/** The cluster of a test that extends KafkaServerTestHarness and builds the config of each broker itself. */
public final class HarnessCluster {
    private final KafkaServerTestHarness test;
    private final String name;
    private final Map<KafkaConfig, KafkaBroker> brokers = new HashMap<>();
    private Cluster cluster;
    private ServerStubs stubs;

    public HarnessCluster(KafkaServerTestHarness test, String name) {
        this.test = test;
        this.name = name;
    }

    /** Kafka starts brokers one by one, but a quorum needs all its seeds: an unknown config creates a whole cluster. */
    public KafkaBroker broker(KafkaConfig config, boolean startup) {
        if (!brokers.containsKey(config)) {
            stop();
            brokers.clear();
            cluster = new Cluster(name, test.securityProtocol(), asStrings(config), config.originals());
            stubs = new ServerStubs(cluster, test.listenerName());
            for (KafkaConfig each : CollectionConverters.asJava(test.configs())) {
                brokers.put(each, stubs.broker(cluster.add(each.brokerId(), asStrings(each)), () -> each));
            }
        }
        KafkaBroker broker = brokers.get(config);
        if (broker == null) throw ServerStubs.unsupported("a broker that is not in configs()");
        if (startup) broker.startup();
        return broker;
    }

    public ControllerServer controller() {
        return stubs.controller();
    }

    public void stop() {
        if (cluster != null) cluster.stop();
    }

    private static Map<String, String> asStrings(KafkaConfig config) {
        Map<String, String> strings = new HashMap<>();
        config.originals().forEach((key, value) -> strings.put(key, value instanceof List<?> list
            ? list.stream().map(String::valueOf).collect(Collectors.joining(","))
            : String.valueOf(value)));
        return strings;
    }
}
