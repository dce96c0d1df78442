import java.io.IOException;
import java.io.OutputStream;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ThreadLocalRandom;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Copies numbers in transactions, as tests/src/copiers describes. Any error ends it.
 *
 * <p>Arguments: brokers, input topic, output topic (also the group), transactional id.
 */
public final class Copier {
  private static final int PARTITIONS = 3;

  private Copier() {}

  public static void main(String[] args) {
    endWithInput();
    Map<String, Object> reading = new HashMap<>();
    reading.put("bootstrap.servers", args[0]);
    reading.put("group.id", args[2]);
    reading.put("auto.offset.reset", "earliest");
    reading.put("enable.auto.commit", false);
    reading.put("isolation.level", "read_committed");
    reading.put("session.timeout.ms", 6000);
    reading.put("heartbeat.interval.ms", 1000);
    reading.put("max.poll.records", 50);
    Map<String, Object> writing =
        Map.of("bootstrap.servers", args[0], "transactional.id", args[3], "transaction.timeout.ms", 15000);
    var consumer = new KafkaConsumer<>(reading, new StringDeserializer(), new StringDeserializer());
    var producer = new KafkaProducer<>(writing, new StringSerializer(), new StringSerializer());
    try {
      producer.initTransactions();
      consumer.subscribe(List.of(args[1]));
      while (true) {
        var records = consumer.poll(Duration.ofMillis(200));
        if (!records.isEmpty()) {
          copy(records, consumer, producer, args[2]);
        }
      }
    } catch (RuntimeException error) {
      System.err.println("the copier " + args[3] + " ends: " + error);
      Runtime.getRuntime().halt(1);
    }
  }

  private static void copy(
      ConsumerRecords<String, String> records,
      KafkaConsumer<String, String> consumer,
      KafkaProducer<String, String> producer,
      String output) {
    if (ThreadLocalRandom.current().nextInt(5) == 0) {
      producer.beginTransaction();
      for (int partition = 0; partition < PARTITIONS; partition++) {
        producer.send(new ProducerRecord<>(output, partition, null, "aborted"));
      }
      producer.flush();
      producer.abortTransaction();
    }
    producer.beginTransaction();
    for (var record : records) {
      long number = Long.parseLong(record.value());
      for (long step : List.of(0L, 1L)) {
        producer.send(new ProducerRecord<>(output, (int) ((number + step) % PARTITIONS), null, record.value()));
      }
    }
    producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
    producer.commitTransaction();
  }

  /** Ends the process with its standard input, so that it cannot outlive its test. */
  private static void endWithInput() {
    var watcher =
        new Thread(
            () -> {
              try {
                System.in.transferTo(OutputStream.nullOutputStream());
              } catch (IOException error) {
                System.err.println("standard input broke: " + error);
              }
              Runtime.getRuntime().halt(0);
            });
    watcher.setDaemon(true);
    watcher.start();
  }
}
