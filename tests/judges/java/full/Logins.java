import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.File;
import java.nio.file.*;
import java.time.*;
import java.util.*;
import java.util.concurrent.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;

/**
 * Logs in to a secure cluster. tests/src/kafka/login.rs describes the plan and the output.
 *
 * <p>Arguments: the group protocol, then the plan.
 */
public final class Logins extends Clients {
    public record Attempt(
        String name, String bootstrap, String ca, String mechanism, String user, String password,
        String cert, String key, String topic, boolean writes, long duration_ms, String group) {}

    /** Number of times that each client under load must log in again on an open connection. */
    private static final int RENEWALS = 6;
    private static final int MAX_UNREAD = 500;

    private final Attempt attempt;
    private final String protocol;
    private final String[] login;

    private Logins(Attempt attempt, String protocol) throws Exception {
        super(attempt.bootstrap());
        this.attempt = attempt;
        this.protocol = protocol;
        var settings = new ArrayList<>(List.of(
            "client.id=" + attempt.name(),
            "ssl.truststore.type=PEM", "ssl.truststore.location=" + attempt.ca()));
        if (attempt.mechanism() == null) {
            // Java wants the key and the certificate in one file.
            var store = Files.writeString(Files.createTempFile("keystore", ".pem"),
                Files.readString(Path.of(attempt.key())) + Files.readString(Path.of(attempt.cert())));
            settings.addAll(List.of(
                "security.protocol=SSL", "ssl.keystore.type=PEM", "ssl.keystore.location=" + store));
        } else {
            var module = attempt.mechanism().equals("PLAIN") ? "plain.Plain" : "scram.Scram";
            settings.addAll(List.of(
                "security.protocol=SASL_SSL", "sasl.mechanism=" + attempt.mechanism(),
                "sasl.jaas.config=org.apache.kafka.common.security." + module + "LoginModule required "
                    + "username=\"%s\" password=\"%s\";".formatted(attempt.user(), attempt.password())));
        }
        login = settings.toArray(String[]::new);
    }

    public static void main(String[] args) throws Exception {
        var attempts = new ObjectMapper().readValue(new File(args[1]), Attempt[].class);
        var threads = Executors.newCachedThreadPool();
        for (var attempt : attempts) {
            threads.execute(() -> System.out.println(attempt.name() + " " + outcome(attempt, args[0])));
        }
        threads.shutdown();
        threads.awaitTermination(PATIENCE.toSeconds(), TimeUnit.SECONDS);
        Runtime.getRuntime().halt(0);
    }

    private static String outcome(Attempt attempt, String protocol) {
        try {
            new Logins(attempt, protocol).run();
            return "done";
        } catch (Exception failure) {
            var errors = new StringJoiner(" <- ");
            for (Throwable cause = failure; cause != null; cause = cause.getCause()) {
                errors.add(cause.toString());
            }
            return errors.toString();
        }
    }

    private void run() throws Exception {
        if (attempt.duration_ms() > 0) {
            renewUnderLoad();
        }
        if (attempt.writes()) {
            try (var producer = producer(login)) {
                producer.send(new ProducerRecord<>(attempt.topic(), attempt.name())).get();
            }
        }
        if (attempt.group() != null) {
            try (var consumer = member(protocol, attempt.group(), login)) {
                consumer.subscribe(List.of(attempt.topic()));
                Program.until(() -> {
                    var values = new ArrayList<String>();
                    consumer.poll(POLL).forEach(record -> values.add(record.value()));
                    return values.contains(attempt.name());
                });
                consumer.commitSync();
            }
        }
    }

    /**
     * Writes with many requests in flight and reads meanwhile, until both clients have logged in
     * again several times. Each record must arrive once, and in its partition's order.
     */
    private void renewUnderLoad() throws Exception {
        var end = Instant.now().plusMillis(attempt.duration_ms());
        try (var producer = producer(login);
             var consumer = member(protocol, attempt.group() + "-load", login)) {
            consumer.subscribe(List.of(attempt.topic()));
            int partitions = producer.partitionsFor(attempt.topic()).size();
            var sent = new ArrayList<Future<?>>();
            var read = new int[partitions];
            Callable<Integer> unread = () -> {
                for (var record : consumer.poll(POLL)) {
                    if (attempt.name().equals(record.key())) {
                        Program.expect("" + read[record.partition()]++, record.value());
                    }
                }
                return sent.size() - Arrays.stream(read).sum();
            };
            Program.until(() -> {
                for (int room = MAX_UNREAD - unread.call(); room > 0; room--) {
                    int at = sent.size();
                    sent.add(producer.send(new ProducerRecord<>(
                        attempt.topic(), at % partitions, attempt.name(), "" + at / partitions)));
                }
                return Instant.now().isAfter(end)
                    && total(producer.metrics(), "successful-reauthentication") >= RENEWALS
                    && total(consumer.metrics(), "successful-reauthentication") >= RENEWALS;
            });
            for (var one : sent) {
                one.get();
            }
            Program.until(() -> unread.call() == 0);
            for (var metrics : List.of(producer.metrics(), consumer.metrics())) {
                Program.expect(0, total(metrics, "failed-reauthentication"));
                System.out.printf("# %s: %d records, %d renewed logins, %d closed connections%n",
                    attempt.name(), sent.size(), total(metrics, "successful-reauthentication"),
                    total(metrics, "connection-close"));
            }
        }
    }

    private static int total(Map<MetricName, ? extends Metric> metrics, String name) {
        return metrics.values().stream()
            .filter(metric -> metric.metricName().name().equals(name + "-total"))
            .mapToInt(metric -> ((Number) metric.metricValue()).intValue()).sum();
    }
}
