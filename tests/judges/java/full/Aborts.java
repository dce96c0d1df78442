import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Scanner;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.processor.api.ContextualProcessor;
import org.apache.kafka.streams.processor.api.ProcessorSupplier;
import org.apache.kafka.streams.processor.api.Record;

/** Java's part in the judge of aborts. proving/src/bin/judges/aborts/programs.rs describes it. */
public final class Aborts {
  private static final int TIMEOUT_MS = 15_000;
  private static final Scanner INPUT = new Scanner(System.in, StandardCharsets.UTF_8);

  private Aborts() {}

  public static void main(String[] args) throws InterruptedException {
    switch (args[1]) {
      case "read" -> read(args[2], args[3]);
      case "write" -> write(args[2], args[3]);
      default -> stream(args[2], args[3], args[1].equals("stall-and-send"));
    }
  }

  private static void read(String broker, String topic) {
    Map<String, Object> settings =
        Map.of("bootstrap.servers", broker, "isolation.level", "read_committed", "auto.offset.reset", "earliest");
    try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
      consumer.assign(List.of(new TopicPartition(topic, 0)));
      while (true) {
        consumer.poll(Duration.ofSeconds(1)).forEach(record -> System.out.println(record.key()));
      }
    }
  }

  private static void write(String broker, String topic) throws InterruptedException {
    Map<String, Object> settings =
        Map.of("bootstrap.servers", broker, "transactional.id", topic, "transaction.timeout.ms", TIMEOUT_MS);
    try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
      producer.initTransactions();
      while (INPUT.hasNextLine()) {
        String[] words = INPUT.nextLine().split(" ");
        try {
          switch (words[0]) {
            case "begin" -> producer.beginTransaction();
            case "commit" -> producer.commitTransaction();
            case "abort" -> producer.abortTransaction();
            default -> producer.send(new ProducerRecord<>(topic, words[1], "v")).get();
          }
          System.out.println("ok");
        } catch (ExecutionException | RuntimeException error) {
          Throwable cause = error.getCause() == null ? error : error.getCause();
          System.out.println(cause.getClass().getSimpleName());
        }
      }
    }
  }

  /** Forwards records. After the very first, it waits for a line. */
  private static final class Staller extends ContextualProcessor<String, String, String, String> {
    private static final AtomicBoolean HAS_STALLED = new AtomicBoolean();
    private final boolean sendsSecond;

    Staller(boolean sendsSecond) {
      this.sendsSecond = sendsSecond;
    }

    @Override
    public void process(Record<String, String> record) {
      context().forward(record);
      if (!HAS_STALLED.getAndSet(true)) {
        INPUT.nextLine();
        System.out.println("ok");
      }
      if (sendsSecond) {
        context().forward(record.withKey("second"));
      }
    }
  }

  private static void stream(String broker, String topic, boolean sendsSecond) {
    ProcessorSupplier<String, String, String, String> staller = () -> new Staller(sendsSecond);
    var topology =
        new Topology()
            .addSource("in", new StringDeserializer(), new StringDeserializer(), topic)
            .addProcessor("stall", staller, "in")
            .addSink("out", topic + "-out", new StringSerializer(), new StringSerializer(), "stall");
    var settings = new Properties();
    settings.put("bootstrap.servers", broker);
    settings.put("application.id", topic);
    settings.put("processing.guarantee", "exactly_once_v2");
    settings.put("state.dir", "state");
    new KafkaStreams(topology, settings).start();
  }
}
