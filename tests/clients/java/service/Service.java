import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.Set;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * A member of a group with the defaults of Kafka's consumer.
 *
 * <p>proving/src/torture/groups/members.rs describes its arguments and output.
 */
public final class Service {
    private Service() {}

    public static void main(String[] args) throws InterruptedException {
        var stop = new CountDownLatch(1);
        var input = new Thread(() -> {
            new Scanner(System.in).hasNext();
            stop.countDown();
        });
        input.setDaemon(true);
        input.start();
        Map<String, Object> settings = Map.of("bootstrap.servers", args[1], "group.id", args[2]);
        Set<TopicPartition> reported = new HashSet<>();
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(args[3]));
            while (stop.getCount() > 0) {
                var records = consumer.poll(Duration.ofMillis(200));
                records.forEach(record -> System.out.println("record " + record.value().strip()));
                for (var partition : consumer.assignment()) {
                    if (!reported.contains(partition) && hasPosition(consumer, partition)) {
                        reported.add(partition);
                        System.out.println("position " + partition.partition());
                    }
                }
                if (!records.isEmpty()) {
                    stop.await(Long.parseLong(args[4]), TimeUnit.MILLISECONDS);
                }
            }
        }
    }

    private static boolean hasPosition(KafkaConsumer<?, ?> consumer, TopicPartition partition) {
        try {
            return consumer.position(partition, Duration.ZERO) >= 0;
        } catch (TimeoutException notYet) {
            return false;
        }
    }
}
