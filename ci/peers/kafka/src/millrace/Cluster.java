package millrace;

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.ToIntFunction;
import java.util.stream.Collectors;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.FeatureUpdate;
import org.apache.kafka.clients.admin.FeatureUpdate.UpgradeType;
import org.apache.kafka.clients.admin.ScramCredentialInfo;
import org.apache.kafka.clients.admin.ScramMechanism;
import org.apache.kafka.clients.admin.UpdateFeaturesOptions;
import org.apache.kafka.clients.admin.UserScramCredentialUpsertion;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.common.security.scram.ScramLoginModule;
import org.apache.kafka.test.NoRetryException;
import org.apache.kafka.test.TestUtils;

/** The Millrace processes of one test, and a superuser's admin client for them. */
final class Cluster {
    /** Only a guard against hangs. */
    static final int TIMEOUT_MS = 60_000;
    /** The users that Kafka's tests authenticate as. */
    static final String SASL_ADMIN = "plain-admin";
    private static final String SASL_USER = "plain-user1";
    private static final AtomicInteger COUNT = new AtomicInteger();

    final Path directory;
    final SecurityProtocol protocol;
    final Map<String, String> configs;
    /** Kafka's {@code ssl.*} broker configs. */
    final Map<String, ?> sslConfig;
    final TreeMap<Integer, BrokerProcess> brokers = new TreeMap<>();
    private Admin admin;
    private boolean started;

    Cluster(String test, SecurityProtocol protocol, Map<String, String> configs, Map<String, ?> sslConfig) {
        directory = TestRunner.DIRECTORY.resolve(COUNT.incrementAndGet() + "-" + test);
        this.protocol = protocol;
        this.configs = configs;
        this.sslConfig = sslConfig;
    }

    static String password(String user) {
        return user + "-secret";
    }

    static String jaasConfig(Class<?> loginModule, String user) {
        return "%s required username=\"%s\" password=\"%s\";".formatted(loginModule.getName(), user, password(user));
    }

    static boolean usesTls(SecurityProtocol protocol) {
        return protocol == SecurityProtocol.SSL || protocol == SecurityProtocol.SASL_SSL;
    }

    boolean usesSasl() {
        return protocol == SecurityProtocol.SASL_PLAINTEXT || protocol == SecurityProtocol.SASL_SSL;
    }

    /** Every plaintext client is User:ANONYMOUS, so superusers then need a {@link SuperuserProxy}. */
    boolean authorizesPlaintext() {
        return protocol == SecurityProtocol.PLAINTEXT && configs.containsKey("authorizer.class.name");
    }

    BrokerProcess add(int id, Map<String, String> overrides) {
        BrokerProcess broker = Unchecked.get(() -> new BrokerProcess(this, id, overrides));
        brokers.put(id, broker);
        return broker;
    }

    /** One, three or five nodes bootstrap the metadata quorum. The others join it. */
    List<BrokerProcess> seeds() {
        int count = brokers.size() < 3 ? 1 : brokers.size() < 5 ? 3 : 5;
        return brokers.values().stream().limit(count).toList();
    }

    String bootstrapServers() {
        return addresses(brokers.values(), broker -> broker.clientPort.number);
    }

    private static String addresses(Collection<BrokerProcess> brokers, ToIntFunction<BrokerProcess> port) {
        return brokers.stream().map(broker -> "localhost:" + port.applyAsInt(broker)).collect(Collectors.joining(","));
    }

    Map<String, Object> superuserConfig(Collection<BrokerProcess> bootstrap) {
        Map<String, Object> config = new HashMap<>();
        config.put("bootstrap.servers", addresses(bootstrap, BrokerProcess::superuserPort));
        config.put("security.protocol", protocol.name);
        if (usesTls(protocol)) {
            sslConfig.forEach((key, value) -> {
                if (key.startsWith("ssl.truststore.") && value != null) config.put(key, value);
            });
            config.put("ssl.endpoint.identification.algorithm", "");
        }
        if (usesSasl()) {
            config.put("sasl.mechanism", "SCRAM-SHA-256");
            config.put("sasl.jaas.config", jaasConfig(ScramLoginModule.class, SASL_ADMIN));
        }
        return config;
    }

    Admin admin() {
        return admin;
    }

    boolean isStarted() {
        return started;
    }

    /** Starts all brokers and sets the feature levels. The caller stops the cluster, also after a failure. */
    void start(Map<String, Short> features) {
        started = true;
        Unchecked.run(() -> {
            Files.createDirectories(directory);
            for (BrokerProcess broker : brokers.values()) broker.start();
            Map<String, Object> config = superuserConfig(brokers.values());
            config.putAll(Map.of("default.api.timeout.ms", TIMEOUT_MS, "request.timeout.ms", 10_000));
            admin = Admin.create(config);
            awaitBrokers();
            if (usesSasl()) createUser(SASL_USER);
            for (var feature : features.entrySet()) setFeature(feature.getKey(), feature.getValue());
        });
    }

    /** Like Kafka's startup, waits until the broker serves, unless that needs more nodes to be restarted first. */
    void restart(BrokerProcess broker) {
        Unchecked.run(() -> {
            broker.start();
            if (2 * seeds().stream().filter(BrokerProcess::isAlive).count() <= seeds().size()) return;
            for (BrokerProcess each : brokers.values()) {
                if (each.isAlive()) awaitServing(each);
            }
        });
    }

    void awaitBrokers() throws InterruptedException {
        for (BrokerProcess broker : brokers.values()) awaitServing(broker);
        TestUtils.waitForCondition(() -> admin.describeCluster().nodes().get().size() == brokers.size(),
            TIMEOUT_MS, "not all brokers have registered");
    }

    private static void awaitServing(BrokerProcess broker) throws InterruptedException {
        TestUtils.waitForCondition(() -> {
            if (broker.isAlive()) return broker.isServing();
            String message = "broker " + broker.id + " is down: " + broker.lastError();
            throw new NoRetryException(new IllegalStateException(message));
        }, TIMEOUT_MS, "broker " + broker.id + " did not start serving");
    }

    private void createUser(String user) throws InterruptedException, ExecutionException {
        for (ScramMechanism mechanism : List.of(ScramMechanism.SCRAM_SHA_256, ScramMechanism.SCRAM_SHA_512)) {
            var credential = new ScramCredentialInfo(mechanism, 4096);
            var upsertion = new UserScramCredentialUpsertion(user, credential, password(user));
            admin.alterUserScramCredentials(List.of(upsertion)).all().get();
        }
    }

    private void setFeature(String name, short level) throws InterruptedException, ExecutionException {
        var finalized = admin.describeFeatures().featureMetadata().get().finalizedFeatures().get(name);
        int current = finalized == null ? 0 : finalized.maxVersionLevel();
        if (current == level) return;
        var update = new FeatureUpdate(level, level > current ? UpgradeType.UPGRADE : UpgradeType.UNSAFE_DOWNGRADE);
        admin.updateFeatures(Map.of(name, update), new UpdateFeaturesOptions()).all().get();
    }

    void stop() {
        if (admin != null) admin.close(Duration.ZERO);
        for (BrokerProcess broker : brokers.values()) Unchecked.run(broker::destroy);
    }
}
