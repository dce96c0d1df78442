import java.util.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.admin.AlterConfigOp.OpType;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.*;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.quota.ClientQuotaFilter;

/** The calls of Admin, with good and bad arguments. */
final class Administering extends Program {
    private static final String TOPIC = "administered";
    private static final TopicPartition FIRST = new TopicPartition(TOPIC, 0);
    private static final List<String> MISSING = List.of("missing");

    Administering(String bootstrap) {
        super(bootstrap);
    }

    @Override
    void run() throws Exception {
        // All records of a partition go into one batch.
        fill(create(TOPIC, 3, "retention.ms=-1"), 10, "linger.ms=10000");
        topics();
        cluster();
        offsets();
        configs();
        groups();
        outcome("delete-by-id", () -> {
            admin.deleteTopics(TopicCollection.ofTopicIds(List.of(describe().topicId()))).all().get();
            until(() -> !admin.listTopics().names().get().contains(TOPIC));
            return "gone";
        });
    }

    private void topics() {
        Map.of(
            "twice", topic(TOPIC, 1),
            "bad-name", topic("a b", 1),
            "no-partitions", topic("new", 0),
            "too-many-replicas", new NewTopic("new", 1, (short) 9),
            "unknown-config", topic("new", 1, "no.such=1"),
            "bad-config", topic("new", 1, "retention.ms=soon")
        ).forEach((what, topic) ->
            refusal("create-" + what, () -> admin.createTopics(List.of(topic)).all().get()));
        outcome("create-validate-only", () -> {
            var only = new CreateTopicsOptions().validateOnly(true);
            var result = admin.createTopics(List.of(topic("new", 2, "retention.ms=5")), only);
            var config = result.config("new").get();
            return List.of(result.numPartitions("new").get(), config.get("retention.ms").value(),
                config.get("segment.bytes").value(), admin.listTopics().names().get().contains("new"));
        });
        outcome("describe-by-id", () -> {
            var id = describe().topicId();
            var found = admin.describeTopics(TopicCollection.ofTopicIds(List.of(id)));
            var topic = found.allTopicIds().get().get(id);
            return List.of(topic.name(), topic.isInternal(), topic.partitions().size());
        });
        refusal("describe-missing", () -> admin.describeTopics(MISSING).allTopicNames().get());
        refusal("delete-missing", () -> admin.deleteTopics(MISSING).all().get());
        refusal("fewer-partitions", () -> grow(2));
        refusal("same-partitions", () -> grow(3));
    }

    private void cluster() {
        outcome("producers", () -> admin.describeProducers(List.of(FIRST)).partitionResult(FIRST)
            .get().activeProducers().stream()
            .map(one -> List.of(one.producerEpoch(), one.lastSequence(), one.lastTimestamp(),
                one.currentTransactionStartOffset()))
            .toList());
        outcome("log-dirs", () -> {
            var leader = describe().partitions().get(0).leader().id();
            var dirs = admin.describeLogDirs(List.of(leader)).allDescriptions().get().get(leader);
            return dirs.values().stream().map(dir -> dir.replicaInfos().get(FIRST)).toList();
        });
        outcome("elect-unclean", () -> admin.electLeaders(ElectionType.UNCLEAN, Set.of(FIRST))
            .partitions().get().get(FIRST).map(Object::getClass));
        outcome("reassignments", () -> admin.listPartitionReassignments().reassignments().get());
        outcome("transactions", () -> admin.listTransactions().all().get());
        outcome("quotas", () -> admin.describeClientQuotas(ClientQuotaFilter.all()).entities().get());
        outcome("users", () -> admin.describeUserScramCredentials().all().get());
        refusal("acls", () -> admin.describeAcls(AclBindingFilter.ANY).values().get());
    }

    private void offsets() {
        outcome("offsets", this::listOffsets);
        outcome("delete-records", () -> deleteRecords(5));
        outcome("delete-records-again", () -> deleteRecords(2));
        refusal("delete-records-beyond-end", () -> deleteRecords(11));
        outcome("offsets-after-deleting", this::listOffsets);
        outcome("records-after-deleting", () -> read(List.of(FIRST), 5));
    }

    private void configs() {
        outcome("config-names", () -> config(TOPIC).entries().stream().map(ConfigEntry::name)
            // The first four are Tidelog's own, and the others are those of Kafka before 4.0.
            .filter(name -> !name.matches(
                "delete.delay.ms|erase.on.delete|message.id.window.ms|.*schema.validation|"
                    + ".*downconversion.*|.*difference.*"))
            .sorted().toList());
        outcome("config-set", () -> changed(OpType.SET, "segment.ms", "3600000"));
        outcome("config-append", () -> changed(OpType.APPEND, "cleanup.policy", "compact"));
        outcome("config-subtract", () -> changed(OpType.SUBTRACT, "cleanup.policy", "compact"));
        outcome("config-delete", () -> changed(OpType.DELETE, "retention.ms", null));
        refusal("config-unknown", () -> changed(OpType.SET, "no.such", "1"));
        refusal("config-append-to-number", () -> changed(OpType.APPEND, "retention.ms", "1"));
        refusal("config-of-missing", () -> config("missing"));
    }

    private void groups() {
        refusal("group-describe-missing", () -> admin.describeConsumerGroups(MISSING).all().get());
        refusal("group-delete-missing", () -> admin.deleteConsumerGroups(MISSING).all().get());
        outcome("group-offsets-of-missing", () -> committed("missing"));
        outcome("group-of-offsets-only", () -> {
            admin.alterConsumerGroupOffsets("g", Map.of(FIRST, new OffsetAndMetadata(7))).all().get();
            var group = admin.describeConsumerGroups(List.of("g")).all().get().get("g");
            return List.of(
                committed("g"), group.type(), group.groupState(), group.isSimpleConsumerGroup());
        });
    }

    private TopicDescription describe() throws Exception {
        return admin.describeTopics(List.of(TOPIC)).allTopicNames().get().get(TOPIC);
    }

    private void grow(int count) throws Exception {
        admin.createPartitions(Map.of(TOPIC, NewPartitions.increaseTo(count))).all().get();
    }

    private Object listOffsets() throws Exception {
        var all = new ArrayList<String>();
        for (var spec : List.of(OffsetSpec.earliest(), OffsetSpec.earliestLocal(), OffsetSpec.latest(),
                OffsetSpec.maxTimestamp(), OffsetSpec.forTimestamp(1003), OffsetSpec.forTimestamp(2000))) {
            var found = admin.listOffsets(Map.of(FIRST, spec)).partitionResult(FIRST).get();
            all.add(found.offset() + " at " + found.timestamp());
        }
        return all;
    }

    private long deleteRecords(long before) throws Exception {
        var deleted = admin.deleteRecords(Map.of(FIRST, RecordsToDelete.beforeOffset(before)));
        return deleted.lowWatermarks().get(FIRST).get().lowWatermark();
    }

    private Config config(String topic) throws Exception {
        var resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
        return admin.describeConfigs(List.of(resource)).all().get().get(resource);
    }

    /** Changes a config, and describes it once it has another value. */
    private Object changed(OpType how, String name, String value) throws Exception {
        var before = config(TOPIC).get(name);
        var resource = new ConfigResource(ConfigResource.Type.TOPIC, TOPIC);
        var change = new AlterConfigOp(new ConfigEntry(name, value), how);
        admin.incrementalAlterConfigs(Map.of(resource, List.of(change))).all().get();
        var seen = new ArrayDeque<ConfigEntry>();
        until(() -> seen.add(config(TOPIC).get(name)) && !seen.getLast().equals(before));
        var now = seen.getLast();
        return List.of(now.value(), now.source(), now.type());
    }
}
