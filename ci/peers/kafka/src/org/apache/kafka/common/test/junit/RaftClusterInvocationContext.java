package org.apache.kafka.common.test.junit;

import java.util.List;
import millrace.MillraceClusterInstance;
import millrace.Principals;
import millrace.TestRunner;
import org.apache.kafka.common.test.api.ClusterConfig;
import org.apache.kafka.common.test.api.Type;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.Extension;
import org.junit.jupiter.api.extension.TestTemplateInvocationContext;

/** Shadows Kafka's class of the same name, so that each {@code @ClusterTest} gets Millrace processes. */
public class RaftClusterInvocationContext implements TestTemplateInvocationContext {
    private final String name;
    private final ClusterConfig config;
    private final boolean isCombined;

    public RaftClusterInvocationContext(String name, ClusterConfig config, boolean isCombined) {
        this.name = name;
        this.config = config;
        this.isCombined = isCombined;
    }

    @Override
    public String getDisplayName(int index) {
        // Kafka repeats a test with isolated and with combined controllers. Both are the same Millrace cluster.
        if (isCombined && config.clusterTypes().contains(Type.KRAFT)) return TestRunner.DUPLICATE;
        return name + " brokers=" + config.numBrokers() + " " + String.join(",", config.tags());
    }

    @Override
    public List<Extension> getAdditionalExtensions() {
        MillraceClusterInstance cluster = new MillraceClusterInstance(config, name);
        BeforeEachCallback start = context -> {
            Principals.makeClientAnonymous(context.getRequiredTestClass());
            if (config.isAutoStart()) cluster.start();
        };
        AfterEachCallback stop = context -> cluster.stop();
        return List.of(start, stop, new ClusterInstanceParameterResolver(cluster));
    }
}
