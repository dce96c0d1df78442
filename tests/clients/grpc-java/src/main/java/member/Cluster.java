package member;

import io.grpc.ManagedChannel;
import io.grpc.ManagedChannelBuilder;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Function;
import tidelog.v1.AdminGrpc;
import tidelog.v1.AdminOuterClass.MetadataRequest;
import tidelog.v1.GroupsGrpc;
import tidelog.v1.GroupsOuterClass.FindCoordinatorRequest;

/** Keeps one channel for each broker, and finds leaders and coordinators. */
public final class Cluster implements AutoCloseable {
    /** Time after which a broker counts as silent. */
    static final Duration PATIENCE = Duration.ofSeconds(2);
    static final Duration PAUSE = Duration.ofMillis(100);
    private static final int MAX_MESSAGE_BYTES = 64 << 20;

    private final Function<String, ManagedChannelBuilder<?>> builder;
    private final Map<String, ManagedChannel> channels = new ConcurrentHashMap<>();
    private final CopyOnWriteArrayList<String> brokers;
    private final AtomicInteger turn = new AtomicInteger();

    /** Connects lazily. {@code builder} gets a broker's address, and chooses TLS and the login. */
    public Cluster(String bootstrap, Function<String, ManagedChannelBuilder<?>> builder) {
        this.brokers = new CopyOnWriteArrayList<>(List.of(bootstrap));
        this.builder = builder;
    }

    ManagedChannel channel(String address) {
        return channels.computeIfAbsent(
                address, _ -> builder.apply(address).maxInboundMessageSize(MAX_MESSAGE_BYTES).build());
    }

    /** Takes the brokers in turn, so that a silent one delays only one attempt. */
    private ManagedChannel anyBroker() {
        return channel(brokers.get(Math.floorMod(turn.incrementAndGet(), brokers.size())));
    }

    ManagedChannel coordinator(String group) {
        var request = FindCoordinatorRequest.newBuilder().addGroupIds(group).build();
        var groups = GroupsGrpc.newBlockingStub(anyBroker()).withDeadlineAfter(PATIENCE);
        var found = groups.findCoordinator(request).getCoordinators(0);
        Refusal.check(found.getError());
        return channel(found.getCoordinator().getAddress());
    }

    /** Returns the leader's address for each partition that has one. It also learns of all brokers. */
    Map<Integer, String> leaders(String topic) {
        var admin = AdminGrpc.newBlockingStub(anyBroker()).withDeadlineAfter(PATIENCE);
        var metadata = admin.metadata(MetadataRequest.newBuilder().addTopics(topic).build());
        Refusal.check(metadata.getError());
        var addresses = new HashMap<Integer, String>();
        metadata.getBrokersList().forEach(broker -> addresses.put(broker.getBrokerId(), broker.getAddress()));
        brokers.addAllAbsent(addresses.values());
        var leaders = new HashMap<Integer, String>();
        for (var found : metadata.getTopicsList()) {
            for (var partition : found.getPartitionsList()) {
                leaders.computeIfAbsent(partition.getPartition(), _ -> addresses.get(partition.getLeader()));
            }
        }
        return leaders;
    }

    @Override
    public void close() {
        channels.values().forEach(ManagedChannel::shutdownNow);
    }
}
