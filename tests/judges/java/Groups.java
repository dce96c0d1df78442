import java.util.*;
import java.util.regex.Pattern;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.common.*;

/** The life of a group by one protocol, whose name the group and its topic have, too. */
final class Groups extends Program {
    private final String name;
    private List<TopicPartition> partitions;

    Groups(String bootstrap, String protocol) {
        super(bootstrap);
        name = protocol;
    }

    @Override
    void run() throws Exception {
        partitions = create(name, 4, "retention.ms=-1");
        fill(partitions, 5);
        try (var first = join()) {
            outcome("reads", () -> take(first, 20));
            outcome("commits", () -> {
                first.commitSync(each(partitions, new OffsetAndMetadata(3, "note")));
                return committed(name);
            });
            refusal("metadata-too-large", () ->
                first.commitSync(each(partitions, new OffsetAndMetadata(3, "n".repeat(4097)))));
            rebalance(first);
            refusal("delete-while-active", this::delete);
            refusal("reset-while-active", () -> reset(0));
            refusal("delete-offsets-while-active", this::deleteOffset);
        }
        outcome("empty", () -> described(GroupState.EMPTY));
        outcome("resumes", () -> {
            try (var next = join()) {
                return take(next, 8);
            }
        });
        outcome("reset-and-pattern", this::resetAndReadByPattern);
        staticMember();
        outcome("delete-offsets", () -> {
            deleteOffset();
            var found = committed(name);
            found.keySet().removeAll(Set.of(name + "-4", name + "-5"));
            return found;
        });
        outcome("offsets-with-added-partitions", () -> committed(name));
        outcome("delete", () -> {
            delete();
            return committed(name);
        });
    }

    private void rebalance(Consumer<String, String> first) {
        try (var second = join()) {
            outcome("shares", () -> owning(2, List.of(first, second)));
            outcome("listed", () -> admin.listGroups().all().get().stream()
                .filter(group -> group.groupId().equals(name)).toList());
        }
        outcome("takes-over", () -> owning(4, List.of(first)));
        outcome("new-partitions", () -> {
            admin.createPartitions(Map.of(name, NewPartitions.increaseTo(6))).all().get();
            return owning(6, List.of(first));
        });
    }

    private Object resetAndReadByPattern() throws Exception {
        described(GroupState.EMPTY);
        reset(4);
        try (var member = member(name, name)) {
            var pattern = name.substring(0, 5) + ".*";
            if (name.equals("classic")) {
                member.subscribe(Pattern.compile(pattern));
            } else {
                member.subscribe(new SubscriptionPattern(pattern));
            }
            return take(member, 4);
        }
    }

    private void staticMember() {
        for (var what : List.of("static-joins", "static-returns")) {
            try (var member = join("group.instance.id=one")) {
                outcome(what, () -> owning(6, List.of(member)));
            }
        }
        outcome("static-removed", () -> {
            var one = new RemoveMembersFromConsumerGroupOptions(List.of(new MemberToRemove("one")));
            admin.removeMembersFromConsumerGroup(name, one).all().get();
            return described(GroupState.EMPTY);
        });
    }

    private Consumer<String, String> join(String... settings) {
        var all = new ArrayList<>(List.of(settings));
        all.add("metadata.max.age.ms=500");
        var member = member(name, name, all.toArray(String[]::new));
        member.subscribe(List.of(name));
        return member;
    }

    /** Polls until each member owns this many partitions, and describes the group. */
    private Object owning(int count, List<Consumer<String, String>> members) throws Exception {
        until(() -> {
            members.forEach(member -> member.poll(POLL));
            return members.stream().allMatch(member -> member.assignment().size() == count)
                && describe().groupState() == GroupState.STABLE;
        });
        var owned = members.stream().flatMap(member -> member.assignment().stream());
        return List.of(owned.map(String::valueOf).sorted().toList(), described(GroupState.STABLE));
    }

    private Object described(GroupState state) throws Exception {
        until(() -> describe().groupState() == state);
        var group = describe();
        var members = group.members().stream().map(member ->
            member.groupInstanceId() + " " + member.assignment().topicPartitions().size());
        return List.of(
            group.type(), group.isSimpleConsumerGroup(), group.partitionAssignor(), members.toList());
    }

    private ConsumerGroupDescription describe() throws Exception {
        return admin.describeConsumerGroups(List.of(name)).all().get().get(name);
    }

    private void reset(long to) throws Exception {
        admin.alterConsumerGroupOffsets(name, each(partitions, new OffsetAndMetadata(to))).all().get();
    }

    private void deleteOffset() throws Exception {
        admin.deleteConsumerGroupOffsets(name, Set.of(partitions.get(0))).all().get();
    }

    private void delete() throws Exception {
        admin.deleteConsumerGroups(List.of(name)).all().get();
    }
}
