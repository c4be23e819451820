import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** Reads a backlog from its start and prints the partition of each record: ADDRESS TOPIC PARTITIONS RECORDS FETCH_BYTES PARTITION_BYTES. */
public final class Backlog {
    private Backlog() {}

    public static void main(String[] args) {
        Map<String, Object> config = Map.of("bootstrap.servers", args[0], "fetch.max.bytes", args[4], "max.partition.fetch.bytes", args[5]);
        List<TopicPartition> partitions =
                IntStream.range(0, Integer.parseInt(args[2])).mapToObj(index -> new TopicPartition(args[1], index)).toList();
        try (KafkaConsumer<byte[], byte[]> consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.assign(partitions);
            partitions.forEach(partition -> consumer.seek(partition, 0));
            for (int left = Integer.parseInt(args[3]); left > 0; ) {
                for (ConsumerRecord<byte[], byte[]> record : consumer.poll(Duration.ofSeconds(1))) {
                    System.out.println(record.partition());
                    left--;
                }
            }
        }
    }
}
