import java.util.*;
import org.apache.kafka.clients.producer.ProducerRecord;

/** Writes records, and reads them back without a group. */
final class Producing extends Program {
    Producing(String bootstrap) {
        super(bootstrap);
    }

    @Override
    void run() throws Exception {
        for (var codec : List.of("none", "gzip", "snappy", "lz4", "zstd")) {
            roundTrip("codec-" + codec, "compression.type=" + codec);
        }
        roundTrip("acks-0", "acks=0");
        roundTrip("acks-1", "acks=1");
        roundTrip("small-batches", "batch.size=100", "linger.ms=0");
        var keyed = create("keyed", 3, "retention.ms=-1");
        create("strict", 1, "cleanup.policy=compact", "max.message.bytes=1000");
        try (var producer = producer()) {
            outcome("acknowledgements", () -> {
                var places = new ArrayList<String>();
                for (var key : List.of("ada", "bob", "", "gr\u00fc\u00dfe", "ada")) {
                    var record = new ProducerRecord<String, String>("keyed", null, 5L, key, null);
                    record.headers().add("twice", new byte[] {0, -1}).add("twice", null);
                    var stored = producer.send(record).get();
                    places.add(stored + " " + stored.timestamp());
                }
                return places;
            });
            outcome("headers-and-nulls", () -> read(keyed, 5));
            refusal("too-large",
                () -> producer.send(new ProducerRecord<>("strict", "k", "v".repeat(2000))).get());
            refusal("compacted-without-key",
                () -> producer.send(new ProducerRecord<>("strict", "v")).get());
            outcome("after-refusals",
                () -> producer.send(new ProducerRecord<>("strict", "k", "v")).get());
            refusal("invalid-topic", () -> producer.send(new ProducerRecord<>("a b", "v")).get());
        }
        outcome("read-committed", () -> read(keyed, 5, "isolation.level=read_committed"));
        outcome("tiny-fetches", () -> read(keyed, 5, "fetch.max.bytes=1"));
        try (var consumer = consumer("auto.offset.reset=none")) {
            consumer.assign(keyed.subList(0, 1));
            consumer.seek(keyed.get(0), 1000);
            refusal("out-of-range", () -> take(consumer, 1));
        }
    }

    private void roundTrip(String name, String... settings) {
        outcome(name, () -> {
            var partitions = create(name, 2, "retention.ms=-1");
            fill(partitions, 100, settings);
            return "records with hash " + read(partitions, 200).toString().hashCode();
        });
    }
}
