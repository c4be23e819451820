import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.Future;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** Takes BOOTSTRAP TOPIC, sends each input line "PARTITION VALUE" without waiting, and fails at the end if a record was rejected. */
public final class LineProducer {
    private LineProducer() {}

    public static void main(String[] args) throws Exception {
        // Learns of a new leader while a request to the previous one is still in flight.
        Map<String, Object> configs = Map.of("bootstrap.servers", args[0], "metadata.max.age.ms", 1000, "enable.metrics.push", false,
                "max.block.ms", 600_000);
        try (var producer = new KafkaProducer<>(configs, new StringSerializer(), new StringSerializer()); var in = new Scanner(System.in)) {
            List<Future<?>> sent = new ArrayList<>();
            while (in.hasNext()) {
                sent.add(producer.send(new ProducerRecord<>(args[1], in.nextInt(), null, in.next())));
            }
            for (Future<?> record : sent) {
                record.get();
            }
        }
    }
}
