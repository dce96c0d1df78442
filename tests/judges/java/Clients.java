import java.time.*;
import java.util.*;
import java.util.stream.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.serialization.*;

/** Makes clients of one cluster. A setting is written NAME=VALUE. */
class Clients {
    static final Duration PATIENCE = Duration.ofMinutes(4);
    static final Duration POLL = Duration.ofMillis(50);

    final String bootstrap;

    Clients(String bootstrap) {
        this.bootstrap = bootstrap;
    }

    static Map<String, String> map(String... settings) {
        return Stream.of(settings).map(setting -> setting.split("=", 2))
            .collect(Collectors.toMap(pair -> pair[0], pair -> pair[1]));
    }

    Properties properties(String... settings) {
        var properties = new Properties();
        properties.put("bootstrap.servers", bootstrap);
        properties.putAll(map(settings));
        return properties;
    }

    Producer<String, String> producer(String... settings) {
        var text = new StringSerializer();
        return new KafkaProducer<>(properties(settings), text, text);
    }

    Consumer<String, String> consumer(String... settings) {
        var properties = properties(
            "auto.offset.reset=earliest", "enable.auto.commit=false", "fetch.max.wait.ms=100");
        properties.putAll(map(settings));
        return new KafkaConsumer<>(properties, new StringDeserializer(), new StringDeserializer());
    }

    Consumer<String, String> member(String protocol, String group, String... settings) {
        var all = new ArrayList<>(List.of("group.protocol=" + protocol, "group.id=" + group));
        if (protocol.equals("classic")) {
            all.add("heartbeat.interval.ms=300");
        }
        all.addAll(List.of(settings));
        return consumer(all.toArray(String[]::new));
    }
}
