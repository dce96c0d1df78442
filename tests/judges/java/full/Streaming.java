import java.nio.file.*;
import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.*;
import org.apache.kafka.streams.kstream.*;

/** A Streams application counts words, is killed, and goes on without its local state. */
final class Streaming extends Program {
    private static final String ID = "counting";
    private static final int WORDS = 7;
    private static final int TIMES = 100;

    private final long now = System.currentTimeMillis();

    Streaming(String bootstrap) {
        super(bootstrap);
    }

    @Override
    void run() throws Exception {
        create("words", 2);
        var counts = create("counts", 1);
        outcome("counts", () -> round(1, counts));
        outcome("restored-after-kill", () -> round(2, counts));
        outcome("internal-topics", () -> {
            var found = new TreeMap<String, String>();
            var topics = admin.listTopics().names().get().stream().filter(name -> name.startsWith(ID))
                .map(name -> new ConfigResource(ConfigResource.Type.TOPIC, name));
            admin.describeConfigs(topics.toList()).all().get().forEach((topic, config) ->
                found.put(topic.name(), config.get("cleanup.policy").value()));
            return found;
        });
    }

    /** Runs the application until it has committed one more load of words, and kills it. */
    private Object round(int round, List<TopicPartition> counts) throws Exception {
        try (var producer = producer()) {
            for (int at = 0; at < WORDS * TIMES; at++) {
                producer.send(new ProducerRecord<>("words", at % 2, now, null, "w" + at % WORDS));
            }
        }
        var state = Files.createTempDirectory(Path.of("."), "state");
        var application = new ProcessBuilder("java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC",
            "-Dlog4j2.configurationFile=" + System.getProperty("log4j2.configurationFile"),
            "-Djava.io.tmpdir=" + state, "-cp", System.getProperty("java.class.path"),
            Application.class.getName(), bootstrap)
            .redirectError(ProcessBuilder.Redirect.INHERIT).start();
        try {
            // Each word passes the input topic and the repartition topic.
            until(() -> committed(ID).values().stream()
                .mapToLong(at -> Long.parseLong(at.replaceAll("\\D.*", ""))).sum()
                == 2L * round * WORDS * TIMES);
        } finally {
            application.destroyForcibly().waitFor();
        }
        var latest = latest(counts);
        expect(Collections.nCopies(2 * WORDS, "" + round * TIMES), List.copyOf(latest.values()));
        return latest;
    }

    private Map<String, String> latest(List<TopicPartition> counts) throws Exception {
        var latest = new TreeMap<String, String>();
        try (var consumer = consumer()) {
            consumer.assign(counts);
            long end = consumer.endOffsets(counts).get(counts.get(0));
            until(() -> {
                consumer.poll(POLL).forEach(record -> latest.put(record.key(), record.value()));
                return consumer.position(counts.get(0)) >= end;
            });
        }
        return latest;
    }

    /** Keeps its state in the JVM's temporary folder, and ends when its parent does. */
    public static final class Application {
        public static void main(String[] args) throws Exception {
            var builder = new StreamsBuilder();
            var words = builder.<String, String>stream("words")
                .groupBy((key, word) -> word, Grouped.as("by-word"));
            words.count(Materialized.as("total")).toStream().mapValues(count -> "" + count).to("counts");
            words.windowedBy(TimeWindows.ofSizeWithNoGrace(Duration.ofHours(1)))
                .count(Materialized.as("hourly")).toStream()
                .map((window, count) -> KeyValue.pair("hourly-" + window.key(), "" + count))
                .to("counts");
            var text = Serdes.StringSerde.class.getName();
            new KafkaStreams(builder.build(), new Clients(args[0]).properties(
                "application.id=" + ID, "commit.interval.ms=200", "repartition.purge.interval.ms=200",
                "session.timeout.ms=6000", "heartbeat.interval.ms=500",
                "default.key.serde=" + text, "default.value.serde=" + text)).start();
            System.in.read();
            Runtime.getRuntime().halt(1);
        }
    }
}
