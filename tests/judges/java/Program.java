import java.io.PrintStream;
import java.time.Instant;
import java.util.*;
import java.util.concurrent.*;
import java.util.stream.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.*;
import org.apache.kafka.common.errors.RetriableException;

/**
 * A program that uses a cluster and prints one line for each outcome: "PROGRAM/NAME VALUE". A step
 * that fails prints no line, so two clusters never agree by failing alike.
 *
 * <p>Arguments: the bootstrap servers, then the programs to run.
 */
public abstract class Program extends Clients {
    interface Step {
        void run() throws Exception;
    }

    final Admin admin;
    private String name;

    Program(String bootstrap) {
        super(bootstrap);
        // Creating thousands of partitions takes long on a busy machine.
        long ms = PATIENCE.toMillis();
        admin = Admin.create(properties("request.timeout.ms=" + ms, "default.api.timeout.ms=" + ms));
    }

    abstract void run() throws Exception;

    public static void main(String[] args) throws Exception {
        System.setOut(new PrintStream(System.out, true, "UTF-8"));
        for (var name : List.of(args).subList(1, args.length)) {
            var program = switch (name) {
                case "producer" -> new Producing(args[0]);
                case "classic", "consumer" -> new Groups(args[0], name);
                case "share" -> new Sharing(args[0]);
                case "admin" -> new Administering(args[0]);
                // What lies in full/ needs all of Kafka's jars, and is compiled apart.
                case "streams" -> (Program) Class.forName("Streaming")
                    .getDeclaredConstructor(String.class).newInstance(args[0]);
                case "limits" -> new Limits(args[0]);
                case "wide" -> new WideFetch(args[0]);
                default -> throw new IllegalArgumentException("no program " + name);
            };
            program.name = name;
            try (program.admin) {
                program.run();
            } catch (Exception failure) {
                failure.printStackTrace();
            }
        }
        Runtime.getRuntime().halt(0);
    }

    void outcome(String what, Callable<?> step) {
        try {
            System.out.println(name + "/" + what + " " + step.call());
        } catch (Exception failure) {
            new Exception(name + "/" + what, failure).printStackTrace();
        }
    }

    /** The outcome is the class of the error that the step must end with. */
    void refusal(String what, Step step) {
        outcome(what, () -> {
            try {
                step.run();
            } catch (ExecutionException refused) {
                return refused.getCause().getClass().getSimpleName();
            } catch (KafkaException refused) {
                return refused.getClass().getSimpleName();
            }
            throw new IllegalStateException("it was not refused");
        });
    }

    static <T> T expect(T expected, T found) {
        if (!expected.equals(found)) {
            throw new IllegalStateException("expected " + expected + ", found " + found);
        }
        return found;
    }

    static void until(Callable<Boolean> condition) throws Exception {
        for (var end = Instant.now().plus(PATIENCE); Instant.now().isBefore(end); ) {
            try {
                if (condition.call()) {
                    return;
                }
            } catch (ExecutionException failure) {
                if (!(failure.getCause() instanceof RetriableException)) {
                    throw failure;
                }
            }
            Thread.sleep(POLL.toMillis());
        }
        throw new TimeoutException("a condition did not hold within " + PATIENCE);
    }

    static NewTopic topic(String name, int partitions, String... configs) {
        return new NewTopic(name, Optional.of(partitions), Optional.empty()).configs(map(configs));
    }

    /** Creates a topic, and waits until its leaders answer. */
    List<TopicPartition> create(String name, int count, String... configs) throws Exception {
        return create(topic(name, count, configs));
    }

    List<TopicPartition> create(NewTopic topic) throws Exception {
        admin.createTopics(List.of(topic)).all().get();
        var name = topic.name();
        int count = topic.numPartitions();
        var all = IntStream.range(0, count).mapToObj(at -> new TopicPartition(name, at)).toList();
        until(() -> admin.listOffsets(each(all, OffsetSpec.latest())).all().get().size() == count);
        return all;
    }

    static <V> Map<TopicPartition, V> each(Collection<TopicPartition> partitions, V value) {
        return partitions.stream().collect(Collectors.toMap(key -> key, key -> value));
    }

    /** Writes records to each partition: their values count from 0, their timestamps from 1000. */
    void fill(List<TopicPartition> partitions, int count, String... settings) throws Exception {
        var sent = new ArrayList<Future<?>>();
        try (var producer = producer(settings)) {
            for (var to : partitions) {
                for (int at = 0; at < count; at++) {
                    sent.add(producer.send(
                        new ProducerRecord<>(to.topic(), to.partition(), 1000L + at, "k", "" + at)));
                }
            }
        }
        for (var one : sent) {
            one.get();
        }
    }

    /** Polls until this many records have come, and describes them in the order of their places. */
    static List<String> take(Consumer<String, String> consumer, int count) throws Exception {
        var records = new ArrayList<ConsumerRecord<String, String>>();
        until(() -> {
            consumer.poll(POLL).forEach(records::add);
            return records.size() >= count;
        });
        records.sort(Comparator.comparingInt(ConsumerRecord::partition));
        return records.stream().map(one -> "%d@%d %s=%s %s %d %s".formatted(
            one.partition(), one.offset(), one.key(), one.value(), one.timestampType(),
            one.timestamp(), List.of(one.headers().toArray()))).toList();
    }

    List<String> read(List<TopicPartition> from, int count, String... settings) throws Exception {
        try (var consumer = consumer(settings)) {
            consumer.assign(from);
            return take(consumer, count);
        }
    }

    /** A group's offsets with their metadata, by partition. */
    Map<String, String> committed(String group) throws Exception {
        var found = new TreeMap<String, String>();
        admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata().get()
            .forEach((partition, at) -> found.put("" + partition, at.offset() + at.metadata()));
        return found;
    }
}
