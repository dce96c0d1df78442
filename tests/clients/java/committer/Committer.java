import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Commits small transactions as fast as it can, and prints each one's duration in microseconds.
 *
 * <p>Arguments: brokers, topic, its partitions, producers, seconds of warm-up, measured seconds.
 */
public final class Committer {
  private static final int RECORDS = 2;
  private static final int RECORD_BYTES = 100;

  private Committer() {}

  public static void main(String[] args) throws Exception {
    int partitions = Integer.parseInt(args[2]);
    int producers = Integer.parseInt(args[3]);
    long from = System.nanoTime() + TimeUnit.SECONDS.toNanos(Long.parseLong(args[4]));
    long until = from + TimeUnit.SECONDS.toNanos(Long.parseLong(args[5]));
    List<Callable<List<Long>>> tasks = new ArrayList<>();
    for (int number = 0; number < producers; number++) {
      Map<String, Object> settings =
          Map.of("bootstrap.servers", args[0], "transactional.id", args[1] + "-" + number, "linger.ms", 0);
      int first = number;
      tasks.add(() -> commit(settings, args[1], first, partitions, from, until));
    }
    var threads = Executors.newFixedThreadPool(producers);
    try {
      var lines = new StringBuilder();
      for (var result : threads.invokeAll(tasks)) {
        result.get().forEach(micros -> lines.append(micros).append('\n'));
      }
      System.out.print(lines);
    } finally {
      threads.shutdownNow();
    }
  }

  /** Returns the durations of the transactions that ended between the two times. */
  private static List<Long> commit(
      Map<String, Object> settings, String topic, int first, int partitions, long from, long until) {
    List<Long> durations = new ArrayList<>();
    try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
      producer.initTransactions();
      while (true) {
        long began = System.nanoTime();
        producer.beginTransaction();
        for (int record = 0; record < RECORDS; record++) {
          producer.send(new ProducerRecord<>(topic, (first + record) % partitions, null, new byte[RECORD_BYTES]));
        }
        producer.commitTransaction();
        long ended = System.nanoTime();
        if (ended - until >= 0) {
          return durations;
        }
        if (ended - from >= 0) {
          durations.add(TimeUnit.NANOSECONDS.toMicros(ended - began));
        }
      }
    }
  }
}
