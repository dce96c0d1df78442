import java.time.Instant;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.ListGroupsOptions;
import org.apache.kafka.clients.admin.ListShareGroupOffsetsSpec;
import org.apache.kafka.clients.admin.SharePartitionOffsetInfo;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.ShareConsumer;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Share consumers, and the administration of their groups. */
class Sharing extends Program {
    private static final String EXPLICIT = "share.acknowledgement.mode=explicit";
    private static final long LOCK_MS = 2000;

    Sharing(String bootstrap) {
        super(bootstrap);
    }

    @Override
    void run() throws Exception {
        implicit();
        explicit();
        locks();
        administer();
    }

    private void implicit() throws Exception {
        var partitions = prepare("implicit", 3, 4);
        try (var consumer = sharer("implicit")) {
            outcome("implicit", () -> texts(receive(consumer, 12)));
            outcome("implicit-commit", () -> commit(consumer));
        }
        outcome("implicit-lag", () -> lagging("implicit", partitions.get(2), 0).lag());
        prepare("limit", 1, 6);
        try (var consumer = sharer("limit", "share.acquire.mode=record_limit", "max.poll.records=2")) {
            outcome("record-limit", () -> texts(receive(consumer, 1)));
        }
    }

    private void explicit() throws Exception {
        var partition = prepare("explicit", 1, 3, "share.delivery.count.limit=3").get(0);
        try (var consumer = sharer("explicit", EXPLICIT)) {
            var first = receive(consumer, 3);
            consumer.acknowledge(first.get(0), AcknowledgeType.ACCEPT);
            consumer.acknowledge(first.get(1), AcknowledgeType.RELEASE);
            consumer.acknowledge(first.get(2), AcknowledgeType.REJECT);
            outcome("explicit-commit", () -> commit(consumer));
            outcome("released-until-the-limit", () -> {
                var all = new ArrayList<ConsumerRecord<String, String>>();
                while (all.size() < 2) {
                    all.addAll(receive(consumer, 1));
                    consumer.acknowledge(all.get(all.size() - 1), AcknowledgeType.RELEASE);
                    commit(consumer);
                }
                return texts(all);
            });
        }
        outcome("explicit-lag", () -> lagging("explicit", partition, 0).lag());
        prepare("closed", 1, 2);
        try (var consumer = sharer("closed", EXPLICIT)) {
            consumer.acknowledge(receive(consumer, 2).get(0));
        }
        try (var consumer = sharer("closed")) {
            outcome("close-counts-a-delivery", () -> texts(receive(consumer, 1)));
        }
    }

    private void locks() throws Exception {
        for (int attempt = 0; !lockEnds("late-" + attempt); attempt++) {
            expect(true, attempt < 5);
        }
        prepare("renewed", 1, 1);
        try (var consumer = sharer("renewed", EXPLICIT)) {
            consumer.acknowledge(receive(consumer, 1).get(0), AcknowledgeType.RENEW);
            outcome("renew-by-commit", () -> commit(consumer));
            consumer.acknowledge(receive(consumer, 1).get(0), AcknowledgeType.RENEW);
            var again = receive(consumer, 1);
            outcome("renew-by-poll", () -> texts(again) + " " + consumer.acquisitionLockTimeoutMs());
            consumer.acknowledge(again.get(0));
            outcome("accept-after-renew", () -> commit(consumer));
        }
    }

    /**
     * Lets one consumer's lock end, and another consumer take the record. Returns false, and prints
     * nothing, if the first one went on fetching, because it may have taken the record again itself.
     */
    private boolean lockEnds(String what) throws Exception {
        prepare(what, 1, 1, "share.record.lock.duration.ms=" + LOCK_MS);
        try (var slow = sharer(what, EXPLICIT); var other = sharer(what)) {
            // If a poll begins just as a record arrives, Java's client returns the record and goes on
            // fetching in the background. One long poll makes that rare.
            var held = slow.poll(PATIENCE).iterator().next();
            var fetches = fetches(slow);
            var again = receive(other, 1);
            if (fetches(slow) > fetches + 1) {
                return false;
            }
            outcome("lock-duration", slow::acquisitionLockTimeoutMs);
            outcome("lock-ends", () -> texts(again));
            slow.acknowledge(held);
            outcome("late-accept", () -> commit(slow));
            return true;
        }
    }

    private static double fetches(ShareConsumer<String, String> consumer) {
        return consumer.metrics().values().stream().filter(one -> one.metricName().name().equals("fetch-total"))
            .mapToDouble(one -> (Double) one.metricValue()).findFirst().orElseThrow();
    }

    private void administer() throws Exception {
        var group = name("admin");
        var partition = prepare("admin", 1, 5).get(0);
        try (var consumer = sharer("admin", "client.id=worker")) {
            receive(consumer, 5);
            commit(consumer);
            outcome("describe", () -> {
                var found = admin.describeShareGroups(List.of(group)).all().get().get(group);
                var member = found.members().iterator().next();
                return List.of(found.groupState(), member.clientId(), member.assignment().topicPartitions());
            });
            outcome("list", () -> admin.listGroups(ListGroupsOptions.forShareGroups()).all().get().stream()
                .filter(one -> group.equals(one.groupId())).map(one -> one.type() + " " + one.protocol()).toList());
            refusal("delete-with-members", () -> admin.deleteShareGroups(List.of(group)).all().get());
            refusal("reset-with-members", () -> admin.alterShareGroupOffsets(group, Map.of(partition, 0L)).all().get());
        }
        until(() -> admin.describeShareGroups(List.of(group)).all().get().get(group).groupState() == GroupState.EMPTY);
        outcome("config", () -> {
            var resource = new ConfigResource(ConfigResource.Type.GROUP, group);
            var entry = admin.describeConfigs(List.of(resource)).all().get().get(resource).get("share.auto.offset.reset");
            return entry.value() + " " + entry.source();
        });
        refusal("bad-config", () -> configure(group, "share.auto.offset.reset=never"));
        admin.alterShareGroupOffsets(group, Map.of(partition, 3L)).all().get();
        outcome("offsets-after-reset", () -> lagging("admin", partition, 2).startOffset());
        try (var consumer = sharer("admin")) {
            outcome("records-after-reset", () -> texts(receive(consumer, 2)));
        }
        until(() -> admin.describeShareGroups(List.of(group)).all().get().get(group).groupState() == GroupState.EMPTY);
        admin.deleteShareGroupOffsets(group, Set.of(group)).all().get();
        outcome("offsets-after-deletion", () -> admin.listShareGroupOffsets(Map.of(group, new ListShareGroupOffsetsSpec())).all().get().get(group));
        admin.deleteShareGroups(List.of(group)).all().get();
        refusal("describe-deleted", () -> admin.describeShareGroups(List.of(group)).all().get());
    }

    /** Returns the name of a topic and of its share group. */
    private static String name(String what) {
        return "share-" + what;
    }

    /** Creates and fills a topic, and lets its group begin at its start. */
    private List<TopicPartition> prepare(String what, int count, int records, String... configs) throws Exception {
        var partitions = create(name(what), count);
        fill(partitions, records, "linger.ms=60000");
        configure(name(what), "share.auto.offset.reset=earliest");
        for (var config : configs) {
            configure(name(what), config);
        }
        return partitions;
    }

    private void configure(String group, String config) throws Exception {
        var pair = config.split("=", 2);
        Collection<AlterConfigOp> change = List.of(new AlterConfigOp(new ConfigEntry(pair[0], pair[1]), AlterConfigOp.OpType.SET));
        admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, group), change)).all().get();
    }

    private ShareConsumer<String, String> sharer(String what, String... settings) {
        var properties = properties("group.id=" + name(what), "fetch.max.wait.ms=100");
        properties.putAll(map(settings));
        var consumer = new KafkaShareConsumer<>(properties, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(name(what)));
        return consumer;
    }

    private static List<ConsumerRecord<String, String>> receive(ShareConsumer<String, String> consumer, int count) {
        var records = new ArrayList<ConsumerRecord<String, String>>();
        var end = Instant.now().plus(PATIENCE);
        while (records.size() < count) {
            expect(true, Instant.now().isBefore(end));
            consumer.poll(POLL).forEach(records::add);
        }
        return records;
    }

    private static List<String> texts(List<ConsumerRecord<String, String>> records) {
        return records.stream().map(one -> "%d@%d %s=%s %d #%d".formatted(one.partition(), one.offset(), one.key(),
            one.value(), one.timestamp(), one.deliveryCount().orElseThrow())).sorted().toList();
    }

    /** Commits, and returns the errors by partition. */
    private static Map<Integer, String> commit(ShareConsumer<String, String> consumer) {
        var errors = new TreeMap<Integer, String>();
        consumer.commitSync(PATIENCE).forEach((partition, error) ->
            error.ifPresent(why -> errors.put(partition.partition(), why.getClass().getSimpleName())));
        return errors;
    }

    /** Waits until a partition has this lag. Kafka stores a new start offset only with a later write. */
    private SharePartitionOffsetInfo lagging(String what, TopicPartition partition, long lag) throws Exception {
        var wanted = Map.of(name(what), new ListShareGroupOffsetsSpec());
        var found = new AtomicReference<SharePartitionOffsetInfo>();
        until(() -> {
            found.set(admin.listShareGroupOffsets(wanted).all().get().get(name(what)).get(partition));
            return found.get() != null && found.get().lag().equals(Optional.of(lag));
        });
        return found.get();
    }
}
