import io.confluent.parallelconsumer.ParallelConsumerOptions;
import io.confluent.parallelconsumer.ParallelStreamProcessor;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * Reads a backlog with Confluent's parallel consumer, in order for each key. The arguments are
 * BROKERS TOPIC GROUP WAIT_MS CONCURRENCY RECORDS. After a warm-up of RECORDS, it prints the seconds
 * and the CPU seconds that as many more take.
 */
public final class Parallel {
  private Parallel() {}

  private record Reading(long nanos, long cpuNanos) {
    static Reading now() {
      Duration cpu = ProcessHandle.current().info().totalCpuDuration().orElseThrow();
      return new Reading(System.nanoTime(), cpu.toNanos());
    }
  }

  public static void main(String[] args) throws InterruptedException {
    long waitMs = Long.parseLong(args[3]);
    long records = Long.parseLong(args[5]);
    Map<String, Object> settings =
        Map.of(
            "bootstrap.servers", args[0],
            "group.id", args[2],
            "auto.offset.reset", "earliest",
            "enable.auto.commit", false);
    var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new ByteArrayDeserializer());
    var options =
        ParallelConsumerOptions.<String, byte[]>builder()
            .consumer(consumer)
            .ordering(ParallelConsumerOptions.ProcessingOrder.KEY)
            .maxConcurrency(Integer.parseInt(args[4]))
            .build();
    var processor = ParallelStreamProcessor.createEosStreamProcessor(options);
    var count = new AtomicLong();
    var readings = new ArrayBlockingQueue<Reading>(2);
    processor.subscribe(List.of(args[1]));
    processor.poll(
        _ -> {
          work(waitMs);
          long done = count.incrementAndGet();
          if (done == records || done == 2 * records) {
            readings.add(Reading.now());
          }
        });
    Reading first = readings.poll(5, TimeUnit.MINUTES);
    Reading last = readings.poll(5, TimeUnit.MINUTES);
    if (last == null) {
      System.err.println("only " + count.get() + " records were handled");
      System.exit(1);
    }
    System.out.println(List.of((last.nanos - first.nanos) / 1e9, (last.cpuNanos - first.cpuNanos) / 1e9));
    System.exit(0);
  }

  private static void work(long waitMs) {
    try {
      if (waitMs > 0) {
        Thread.sleep(waitMs);
      }
    } catch (InterruptedException interrupted) {
      throw new IllegalStateException(interrupted);
    }
  }
}
