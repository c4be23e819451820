package millrace;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Properties;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.function.Function;
import java.util.function.Supplier;
import kafka.cluster.Partition;
import kafka.network.SocketServer;
import kafka.raft.KafkaRaftManager;
import kafka.server.BrokerServer;
import kafka.server.ControllerServer;
import kafka.server.KafkaApis;
import kafka.server.KafkaConfig;
import kafka.server.ReplicaManager;
import kafka.server.SharedServer;
import org.apache.kafka.clients.admin.ListTopicsOptions;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.TopicDescription;
import org.apache.kafka.common.DirectoryId;
import org.apache.kafka.common.KafkaFuture;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.TopicPartitionInfo;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.errors.UnknownTopicOrPartitionException;
import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.common.metadata.FeatureLevelRecord;
import org.apache.kafka.common.metadata.PartitionRecord;
import org.apache.kafka.common.metadata.RegisterBrokerRecord;
import org.apache.kafka.common.metadata.TopicRecord;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.controller.Controller;
import org.apache.kafka.coordinator.group.GroupCoordinator;
import org.apache.kafka.image.MetadataDelta;
import org.apache.kafka.image.MetadataImage;
import org.apache.kafka.image.MetadataProvenance;
import org.apache.kafka.image.loader.MetadataLoader;
import org.apache.kafka.metadata.BrokerState;
import org.apache.kafka.metadata.KRaftMetadataCache;
import org.apache.kafka.raft.LogOffsetMetadata;
import org.apache.kafka.raft.RaftLog;
import org.apache.kafka.server.authorizer.AclCreateResult;
import org.apache.kafka.server.authorizer.AclDeleteResult;
import org.apache.kafka.server.authorizer.Authorizer;
import org.apache.kafka.server.common.KRaftVersion;
import org.apache.kafka.server.common.MetadataVersion;
import org.apache.kafka.storage.internals.log.UnifiedLog;
import org.mockito.Mockito;
import org.mockito.stubbing.Answer;
import scala.Option;

/**
 * Stubs of the server objects that Kafka's tests inspect, backed by admin requests to Millrace. Any method that is not
 * stubbed throws, so a test that depends on Kafka's internals fails instead of passing on a default value.
 */
final class ServerStubs {
    /** The implementation of all methods with one name. */
    interface Method {
        Object call(Object[] args) throws Exception;
    }

    private final Cluster cluster;
    private final ListenerName clientListener;

    ServerStubs(Cluster cluster, ListenerName clientListener) {
        this.cluster = cluster;
        this.clientListener = clientListener;
    }

    static UnsupportedOperationException unsupported(String feature) {
        return new UnsupportedOperationException("needs an in-process Kafka broker: " + feature);
    }

    static <T> T stub(Class<T> type, Map<String, Method> methods) {
        Answer<Object> answer = call -> {
            String name = call.getMethod().getName();
            if (methods.containsKey(name)) return Unchecked.get(() -> methods.get(name).call(call.getArguments()));
            return switch (name) {
                case "toString" -> type.getSimpleName();
                case "logIdent_$eq", "logIdent", "isDebugEnabled", "isTraceEnabled" ->
                    Mockito.RETURNS_DEFAULTS.answer(call);
                default -> throw unsupported(type.getSimpleName() + "." + name);
            };
        };
        return Mockito.mock(type, Mockito.withSettings().stubOnly().defaultAnswer(answer));
    }

    private static Method action(Unchecked.Action action) {
        return args -> {
            action.run();
            return null;
        };
    }

    static List<Integer> ids(List<Node> nodes) {
        return nodes.stream().map(Node::id).toList();
    }

    BrokerServer broker(BrokerProcess broker, Supplier<KafkaConfig> config) {
        Method metadataCache = args -> metadataCache(broker.id);
        Method authorizer = args -> authorizerPlugin();
        // Tests use any other listener to act as a superuser.
        Method boundPort = args -> clientListener.equals(args[0]) ? broker.clientPort.number : broker.superuserPort();
        Map<String, Method> methods = new HashMap<>();
        methods.put("config", args -> config.get());
        methods.put("clusterId", args -> clusterId());
        methods.put("metadataCache", metadataCache);
        methods.put("authorizerPlugin", authorizer);
        methods.put("boundPort", boundPort);
        methods.put("isShutdown", args -> !broker.isAlive());
        methods.put("brokerState", args -> broker.isAlive() ? BrokerState.RUNNING : BrokerState.NOT_RUNNING);
        methods.put("startup", action(() -> {
            if (cluster.isStarted()) cluster.restart(broker);
            else cluster.start(Map.of());
        }));
        methods.put("shutdown", action(broker::stop));
        methods.put("awaitShutdown", args -> null);
        methods.put("socketServer", args -> stub(SocketServer.class, Map.of("boundPort", boundPort)));
        methods.put("dataPlaneRequestProcessor", args ->
            stub(KafkaApis.class, Map.of("metadataCache", metadataCache, "authorizerPlugin", authorizer)));
        methods.put("replicaManager", args -> replicaManager(broker.id));
        methods.put("sharedServer", args -> sharedServer());
        methods.put("groupCoordinator", args -> groupCoordinator());
        return stub(BrokerServer.class, methods);
    }

    ControllerServer controller() {
        return stub(ControllerServer.class, Map.of(
            "controller", args -> quorumController(),
            "raftManager", args -> raftManager(),
            "clusterId", args -> clusterId(),
            "authorizerPlugin", args -> authorizerPlugin(),
            "shutdown", args -> null));
    }

    private Controller quorumController() {
        return stub(Controller.class, Map.of("isActive", args -> true, "findAllTopicIds", args -> {
            Map<String, Uuid> ids = new HashMap<>();
            topics().forEach((name, topic) -> ids.put(name, topic.topicId()));
            return CompletableFuture.completedFuture(ids);
        }));
    }

    /** Tests wait until each broker's metadata offset reaches the controller's. Both are 0, which skips the wait. */
    private static Object raftManager() {
        RaftLog log = stub(RaftLog.class, Map.of("endOffset", args -> new LogOffsetMetadata(0)));
        return stub(KafkaRaftManager.class, Map.of("raftLog", args -> log));
    }

    private static SharedServer sharedServer() {
        MetadataLoader loader = stub(MetadataLoader.class, Map.of("lastAppliedOffset", args -> 0L));
        return stub(SharedServer.class, Map.of("loader", args -> loader));
    }

    /** Tests create __consumer_offsets with these configs. */
    private static GroupCoordinator groupCoordinator() {
        Properties configs = new Properties();
        configs.put("cleanup.policy", "compact");
        return stub(GroupCoordinator.class, Map.of("groupMetadataTopicConfigs", args -> configs));
    }

    String clusterId() {
        return Unchecked.get(() -> cluster.admin().describeCluster().clusterId().get());
    }

    Map<String, TopicDescription> topics() {
        var options = new ListTopicsOptions().listInternal(true);
        Set<String> names = Unchecked.get(() -> cluster.admin().listTopics(options).names().get());
        Map<String, TopicDescription> topics = new HashMap<>();
        cluster.admin().describeTopics(names).topicNameValues()
            .forEach((name, future) -> ifExists(future).ifPresent(topic -> topics.put(name, topic)));
        return topics;
    }

    private static Optional<TopicDescription> ifExists(KafkaFuture<TopicDescription> topic) {
        return Unchecked.get(() -> {
            try {
                return Optional.of(topic.get());
            } catch (ExecutionException error) {
                if (error.getCause() instanceof UnknownTopicOrPartitionException) return Optional.empty();
                throw error;
            }
        });
    }

    /** A snapshot of the metadata that clients see. Epochs are not visible to an admin client, and are constant. */
    private KRaftMetadataCache metadataCache(int brokerId) throws InterruptedException, ExecutionException {
        MetadataDelta delta = new MetadataDelta.Builder().setImage(MetadataImage.EMPTY).build();
        delta.replay(new FeatureLevelRecord()
            .setName(MetadataVersion.FEATURE_NAME)
            .setFeatureLevel(MetadataVersion.latestProduction().featureLevel()));
        for (Node node : cluster.admin().describeCluster().nodes().get()) delta.replay(registration(node));
        for (TopicDescription topic : topics().values()) {
            delta.replay(new TopicRecord().setName(topic.name()).setTopicId(topic.topicId()));
            for (TopicPartitionInfo info : topic.partitions()) {
                delta.replay(new PartitionRecord()
                    .setTopicId(topic.topicId())
                    .setPartitionId(info.partition())
                    .setReplicas(ids(info.replicas()))
                    .setIsr(ids(info.isr()))
                    .setLeader(info.leader() == null ? -1 : info.leader().id())
                    .setLeaderEpoch(0)
                    .setPartitionEpoch(0)
                    .setDirectories(info.replicas().stream().map(node -> DirectoryId.UNASSIGNED).toList()));
            }
        }
        KRaftMetadataCache cache = new KRaftMetadataCache(brokerId, () -> KRaftVersion.LATEST_PRODUCTION);
        cache.setImage(delta.apply(MetadataProvenance.EMPTY));
        return cache;
    }

    private RegisterBrokerRecord registration(Node node) {
        RegisterBrokerRecord record = new RegisterBrokerRecord()
            .setBrokerId(node.id())
            .setFenced(false)
            .setRack(node.rack())
            .setBrokerEpoch(1)
            .setIncarnationId(Uuid.randomUuid());
        record.endPoints().add(new RegisterBrokerRecord.BrokerEndpoint()
            .setName(clientListener.value())
            .setHost(node.host())
            .setPort(node.port())
            .setSecurityProtocol(cluster.protocol.id));
        return record;
    }

    private ReplicaManager replicaManager(int brokerId) {
        return stub(ReplicaManager.class, Map.of(
            "metadataCache", args -> metadataCache(brokerId),
            "localLog", args -> ifReplica((TopicPartition) args[0], brokerId, info -> log((TopicPartition) args[0])),
            "onlinePartition", args -> ifReplica((TopicPartition) args[0], brokerId, info -> {
                boolean isLeader = info.leader() != null && info.leader().id() == brokerId;
                return partition((TopicPartition) args[0], brokerId, isLeader);
            })));
    }

    private Option<Object> ifReplica(TopicPartition tp, int brokerId, Function<TopicPartitionInfo, Object> mapper) {
        var topic = ifExists(cluster.admin().describeTopics(List.of(tp.topic())).topicNameValues().get(tp.topic()));
        return Option.apply(topic.stream()
            .flatMap(description -> description.partitions().stream())
            .filter(info -> info.partition() == tp.partition() && ids(info.replicas()).contains(brokerId))
            .findAny()
            .map(mapper)
            .orElse(null));
    }

    private Partition partition(TopicPartition tp, int brokerId, boolean isLeader) {
        return stub(Partition.class, Map.of(
            "isLeader", args -> isLeader,
            "leaderLogIfLocal", args -> Option.apply(isLeader ? log(tp) : null),
            "leaderIdIfLocal", args -> Option.apply(isLeader ? brokerId : null)));
    }

    /** Reports the leader's offsets, for any replica. */
    private UnifiedLog log(TopicPartition tp) {
        Function<OffsetSpec, Method> offset = spec ->
            args -> cluster.admin().listOffsets(Map.of(tp, spec)).partitionResult(tp).get().offset();
        return stub(UnifiedLog.class, Map.of(
            "logStartOffset", offset.apply(OffsetSpec.earliest()),
            "logEndOffset", offset.apply(OffsetSpec.latest()),
            "highWatermark", offset.apply(OffsetSpec.latest())));
    }

    private Option<Plugin<Authorizer>> authorizerPlugin() {
        if (cluster.configs.getOrDefault("authorizer.class.name", "").isEmpty()) return Option.empty();
        Authorizer authorizer = stub(Authorizer.class, Map.of(
            "acls", args -> cluster.admin().describeAcls((AclBindingFilter) args[0]).values().get(),
            "createAcls", args -> createAcls((List<?>) args[1]),
            "deleteAcls", args -> deleteAcls((List<?>) args[1])));
        return Option.apply(Plugin.wrapInstance(authorizer, null, "authorizer.class.name"));
    }

    private List<Object> createAcls(List<?> bindings) throws InterruptedException, ExecutionException {
        List<Object> results = new ArrayList<>();
        for (Object binding : bindings) {
            cluster.admin().createAcls(List.of((AclBinding) binding)).all().get();
            results.add(CompletableFuture.completedFuture(AclCreateResult.SUCCESS));
        }
        return results;
    }

    private List<Object> deleteAcls(List<?> filters) throws InterruptedException, ExecutionException {
        List<Object> results = new ArrayList<>();
        for (Object filter : filters) {
            var deleted = cluster.admin().deleteAcls(List.of((AclBindingFilter) filter)).all().get();
            var bindings = deleted.stream().map(AclDeleteResult.AclBindingDeleteResult::new).toList();
            results.add(CompletableFuture.completedFuture(new AclDeleteResult(bindings)));
        }
        return results;
    }
}
