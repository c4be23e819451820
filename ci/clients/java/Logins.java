import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.stream.Stream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.Metric;
import org.apache.kafka.common.errors.AuthenticationException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The Java clients by each way to come in. Its argument is a folder with a file of properties for each, as the tools take them:
 * those in {@code refused-*} are not let in, and with {@code again-*} clients have to log in again every few seconds.
 */
public final class Logins {
    private static final Duration SECONDS_MAX = Duration.ofSeconds(30);
    private static final int AGAIN = 2;

    private Logins() {}

    public static void main(String[] arguments) throws IOException {
        Runner runner = new Runner();
        try (Stream<Path> files = Files.list(Path.of(arguments[0]))) {
            for (Path file : files.filter(one -> one.toString().endsWith(".properties")).sorted().toList()) {
                Properties way = new Properties();
                try (InputStream in = Files.newInputStream(file)) {
                    way.load(in);
                }
                String name = file.getFileName().toString().replace(".properties", "");
                runner.add(name, () -> by(name, way));
            }
        }
        System.exit(runner.run(null));
    }

    private static void by(String name, Properties way) throws Exception {
        way.put("default.api.timeout.ms", String.valueOf(SECONDS_MAX.toMillis()));
        if (name.startsWith("refused-")) {
            try (Admin admin = Admin.create(way)) {
                Runner.expectError(AuthenticationException.class, () -> admin.describeCluster().nodes().get());
            }
            return;
        }
        String topic = "by-" + name;
        try (Admin admin = Admin.create(way)) {
            admin.createTopics(List.of(new NewTopic(topic, 1, (short) 1))).all().get();
            Runner.checkEqual(admin.describeCluster().nodes().get().size(), 1, "nodes");
        }
        Properties own = new Properties();
        own.putAll(way);
        own.putAll(Map.of("transactional.id", name, "group.id", name, "auto.offset.reset", "earliest", "isolation.level", "read_committed"));
        try (KafkaProducer<String, String> producer = new KafkaProducer<>(own, new StringSerializer(), new StringSerializer());
                KafkaConsumer<String, String> consumer = new KafkaConsumer<>(own, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            producer.initTransactions();
            long deadline = System.nanoTime() + SECONDS_MAX.toNanos();
            int sent = 0;
            // Every record arrives, in order, also those sent while the clients log in again.
            do {
                producer.beginTransaction();
                // The client's sender checks for unsent batches before it takes the lock, so an immediate commit can overtake the record.
                producer.send(new ProducerRecord<>(topic, String.valueOf(sent))).get();
                producer.commitTransaction();
                Runner.checkEqual(next(consumer, deadline), String.valueOf(sent), "what comes back");
                sent += 1;
            } while (name.startsWith("again-") && (again(producer.metrics()) < AGAIN || again(consumer.metrics()) < AGAIN));
        }
    }

    private static String next(KafkaConsumer<String, String> consumer, long deadline) {
        while (System.nanoTime() < deadline) {
            for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofMillis(100))) {
                return record.value();
            }
        }
        throw new AssertionError("nothing comes back");
    }

    /** How often a client has logged in again. */
    private static double again(Map<?, ? extends Metric> metrics) {
        return metrics.values().stream().filter(one -> one.metricName().name().equals("successful-reauthentication-total"))
            .mapToDouble(one -> (Double) one.metricValue()).sum();
    }
}
