import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Sends 1 KiB records at a fixed rate to the partitions of "steady" in turn, until standard input closes.
 * Prints each record's scheduled time and acknowledgement time in monotonic nanoseconds, or "failed" and the cause.
 *
 * <p>Usage: Steady BOOTSTRAP RETRY_BACKOFF_MS PARTITIONS RECORDS_PER_SECOND
 */
public final class Steady {
    public static void main(String[] args) {
        int partitions = Integer.parseInt(args[2]);
        long intervalNanos = 1_000_000_000L / Integer.parseInt(args[3]);
        Map<String, Object> config = Map.of("bootstrap.servers", args[0], "retry.backoff.ms", args[1]);
        AtomicLong end = new AtomicLong(Long.MAX_VALUE);
        Thread input = new Thread(() -> {
            new Scanner(System.in).hasNextLine();
            end.set(System.nanoTime());
        });
        input.setDaemon(true);
        input.start();
        StringBuffer results = new StringBuffer();
        byte[] value = new byte[1024];
        try (var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer())) {
            long start = System.nanoTime();
            // A producer that has fallen behind still sends its backlog, which has the longest waits.
            for (long sent = 0; start + sent * intervalNanos < end.get(); sent++) {
                long due = start + sent * intervalNanos;
                LockSupport.parkNanos(due - System.nanoTime());
                producer.send(new ProducerRecord<>("steady", (int) (sent % partitions), null, value),
                        (metadata, error) -> results.append((error == null ? due + " " + System.nanoTime() : "failed " + error) + "\n"));
            }
        }
        System.out.print(results);
    }
}
