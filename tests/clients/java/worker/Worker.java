import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * Accepts records of a queue as Kafka's share consumer, and prints their values.
 *
 * <p>Arguments: the bootstrap servers, the queue, its topic, and the number of records.
 */
public final class Worker {
    private Worker() {}

    public static void main(String[] args) {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", args[0],
            "group.id", args[1],
            "share.acknowledgement.mode", "explicit",
            "share.acquire.mode", "record_limit",
            "max.poll.records", 1);
        try (var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(args[2]));
            for (int left = Integer.parseInt(args[3]); left > 0; ) {
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    consumer.acknowledge(record);
                    if (consumer.commitSync().values().stream().allMatch(error -> error.isEmpty())) {
                        System.out.println(record.value());
                        left--;
                    }
                }
            }
        }
    }
}
