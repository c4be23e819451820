package kafka.server;

import java.util.List;
import java.util.Properties;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import kafka.integration.KafkaServerTestHarness;
import kafka.utils.Logging;
import millrace.HarnessCluster;
import millrace.Principals;
import org.apache.kafka.clients.consumer.GroupProtocol;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.metadata.storage.Formatter;
import org.apache.kafka.server.common.MetadataVersion;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.TestInfo;
import org.junit.jupiter.params.provider.Arguments;
import scala.Option;
import scala.collection.Seq;
import scala.jdk.javaapi.CollectionConverters;

/**
 * Shadows the base class of Kafka's Scala tests, so that they get Millrace processes.
 * Names with a dollar sign are those that the Scala compiler generates.
 */
public abstract class QuorumTestHarness implements Logging {
    private String logIdent = "";
    private TestInfo test;
    private HarnessCluster cluster;

    protected QuorumTestHarness() throws ReflectiveOperationException {
        // Subclasses copy the principal in their constructors.
        Principals.makeClientAnonymous(Class.forName("kafka.api.AbstractAuthorizerIntegrationTest$"));
    }

    public static Stream<Arguments> getTestGroupProtocolParametersAll() {
        return QuorumTestHarness$.MODULE$.getTestGroupProtocolParametersAll();
    }

    public static Stream<Arguments> getTestGroupProtocolParametersClassicGroupProtocolOnly() {
        return QuorumTestHarness$.MODULE$.getTestGroupProtocolParametersClassicGroupProtocolOnly();
    }

    public static Stream<Arguments> getTestGroupProtocolParametersConsumerGroupProtocolOnly() {
        return QuorumTestHarness$.MODULE$.getTestGroupProtocolParametersConsumerGroupProtocolOnly();
    }

    @Override
    public String logIdent() {
        return logIdent;
    }

    @Override
    public void logIdent_$eq(String value) {
        logIdent = value;
    }

    @BeforeEach
    public void setUp(TestInfo test) {
        this.test = test;
        cluster = new HarnessCluster((KafkaServerTestHarness) this, test.getTestMethod().orElseThrow().getName());
    }

    @AfterEach
    public void tearDown() {
        if (cluster != null) cluster.stop();
    }

    public KafkaBroker createBroker(KafkaConfig config, Time time, boolean startup, Option<String> threadPrefix) {
        return cluster.broker(config, startup);
    }

    public Time createBroker$default$2() {
        return Time.SYSTEM;
    }

    public boolean createBroker$default$3() {
        return true;
    }

    public Option<String> createBroker$default$4() {
        return Option.empty();
    }

    public ControllerServer controllerServer() {
        return cluster.controller();
    }

    public Seq<ControllerServer> controllerServers() {
        return seq(List.of(cluster.controller()));
    }

    public SecurityProtocol controllerListenerSecurityProtocol() {
        return SecurityProtocol.PLAINTEXT;
    }

    public Seq<SecurityProtocol> extraControllerSecurityProtocols() {
        return seq(List.of());
    }

    public Seq<Properties> kraftControllerConfigs(TestInfo test) {
        return seq(List.of(new Properties()));
    }

    public MetadataVersion metadataVersion() {
        return MetadataVersion.latestTesting();
    }

    /** Millrace has no format step. */
    public void addFormatterSettings(Formatter formatter) { }

    public void shutdownKRaftController() {
        cluster.controller().awaitShutdown();
    }

    public Option<GroupProtocol> maybeGroupProtocolSpecified() {
        // JUnit 6 quotes the arguments in a display name, which Kafka's TestInfoUtils does not expect.
        var named = Pattern.compile("groupProtocol ?= ?\"?(classic|consumer)").matcher(test.getDisplayName());
        return named.find() ? Option.apply(GroupProtocol.of(named.group(1))) : Option.empty();
    }

    public GroupProtocol groupProtocolFromTestParameters() {
        return maybeGroupProtocolSpecified().get();
    }

    private static <T> Seq<T> seq(List<T> items) {
        return CollectionConverters.asScala(items).toList();
    }
}
