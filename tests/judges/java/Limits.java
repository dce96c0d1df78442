import java.util.*;
import java.util.stream.*;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;

/**
 * Requests beyond the limits of Tidelog's own API. Kafka's clients send one request for everything,
 * so they cannot obey those.
 */
final class Limits extends Program {
    Limits(String bootstrap) {
        super(bootstrap);
    }

    @Override
    void run() throws Exception {
        var small = create("small", 100, "retention.ms=-1");
        fill(small, 1);
        var all = create(new NewTopic("wide", 4_001, (short) 1));
        for (var protocol : List.of("classic", "consumer")) {
            outcome(protocol + "-3000-names", () -> subscribe(protocol, 3_000));
            outcome(protocol + "-1001-names", () -> subscribe(protocol, 1_001));
            outcome(protocol + "-commit-metadata", () -> commit(protocol, small, "n".repeat(3_000)));
            outcome(protocol + "-commit-4001", () -> commit(protocol, all, ""));
        }
    }

    /** Subscribes to one topic that exists, and to missing ones with names of 48 characters. */
    private int subscribe(String protocol, int count) throws Exception {
        var missing = IntStream.range(1, count).mapToObj("%048d"::formatted);
        try (var member = member(protocol, protocol + count, "retry.backoff.ms=1000")) {
            member.subscribe(Stream.concat(missing, Stream.of("small")).toList());
            return expect(100, take(member, 100).size());
        }
    }

    private int commit(String protocol, List<TopicPartition> all, String note) throws Exception {
        var topic = all.get(0).topic();
        try (var member = member(protocol, protocol + topic)) {
            member.subscribe(List.of(topic));
            until(() -> {
                member.poll(POLL);
                return member.assignment().size() == all.size();
            });
            member.commitSync(each(all, new OffsetAndMetadata(1, note)));
            // The member itself could answer from a request that it sent before the commit.
            var stored = committed(protocol + topic).values();
            return expect(all.size(), Collections.frequency(stored, 1 + note));
        }
    }
}
