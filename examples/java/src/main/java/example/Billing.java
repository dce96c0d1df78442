package example;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Writes exactly one invoice for each order. An error ends it, and its next start goes on. */
public final class Billing {
  private Billing() {}

  public static void main(String[] args) {
    String brokers = args.length > 0 ? args[0] : "127.0.0.1:9092";
    Map<String, Object> reading =
        Map.of(
            "bootstrap.servers", brokers,
            "group.id", "billing",
            "auto.offset.reset", "earliest",
            "enable.auto.commit", false,
            "isolation.level", "read_committed");
    Map<String, Object> writing = Map.of("bootstrap.servers", brokers, "transactional.id", "billing-1");
    try (var consumer = new KafkaConsumer<>(reading, new StringDeserializer(), new StringDeserializer());
        var producer = new KafkaProducer<>(writing, new StringSerializer(), new StringSerializer())) {
      producer.initTransactions();
      consumer.subscribe(List.of("orders"));
      while (true) {
        var orders = consumer.poll(Duration.ofSeconds(1));
        if (orders.isEmpty()) continue;
        producer.beginTransaction();
        for (var order : orders) producer.send(new ProducerRecord<>("invoices", order.value()));
        producer.sendOffsetsToTransaction(orders.nextOffsets(), consumer.groupMetadata());
        producer.commitTransaction();
      }
    }
  }
}
