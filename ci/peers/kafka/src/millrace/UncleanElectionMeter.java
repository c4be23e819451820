package millrace;

import com.yammer.metrics.core.Meter;
import com.yammer.metrics.core.Metric;
import com.yammer.metrics.core.MetricName;
import com.yammer.metrics.core.MetricsRegistry;
import java.lang.reflect.Field;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.TopicPartitionInfo;
import org.apache.kafka.server.metrics.KafkaYammerMetrics;

/** Derives the controller metric UncleanLeaderElectionsPerSec from topic metadata. */
final class UncleanElectionMeter {
    private final ServerStubs stubs;
    private final Map<TopicPartition, List<Integer>> lastIsr = new HashMap<>();
    private long count;

    private UncleanElectionMeter(ServerStubs stubs) {
        this.stubs = stubs;
    }

    /** Adds the meter to Kafka's registry, which has no public method for a meter that it did not create. */
    @SuppressWarnings("unchecked")
    static void register(ServerStubs stubs) {
        UncleanElectionMeter elections = new UncleanElectionMeter(stubs);
        Meter meter = ServerStubs.stub(Meter.class, Map.of("count", args -> elections.count()));
        Unchecked.run(() -> {
            Field field = MetricsRegistry.class.getDeclaredField("metrics");
            field.setAccessible(true);
            var metrics = (Map<MetricName, Metric>) field.get(KafkaYammerMetrics.defaultRegistry());
            metrics.put(new MetricName("kafka.controller", "ControllerStats", "UncleanLeaderElectionsPerSec"), meter);
        });
    }

    /** An election was unclean if the leader was not in the ISR at the previous call. */
    private synchronized long count() {
        stubs.topics().forEach((name, topic) -> {
            // The restarted broker may rejoin their ISRs and lead again between two calls.
            if (topic.isInternal()) return;
            for (TopicPartitionInfo info : topic.partitions()) {
                if (info.leader() == null) continue;
                TopicPartition tp = new TopicPartition(name, info.partition());
                List<Integer> isr = lastIsr.put(tp, ServerStubs.ids(info.isr()));
                if (isr != null && !isr.contains(info.leader().id())) count++;
            }
        });
        return count;
    }
}
