package member;

import com.google.protobuf.ByteString;
import io.grpc.Channel;
import io.grpc.Status;
import io.grpc.stub.ClientCallStreamObserver;
import io.grpc.stub.StreamObserver;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import tidelog.v1.GroupsGrpc;
import tidelog.v1.GroupsOuterClass.Assignment;
import tidelog.v1.GroupsOuterClass.Heartbeat;
import tidelog.v1.GroupsOuterClass.Join;
import tidelog.v1.GroupsOuterClass.Leave;
import tidelog.v1.GroupsOuterClass.Revoked;
import tidelog.v1.GroupsOuterClass.SessionEvent;
import tidelog.v1.GroupsOuterClass.SessionRequest;
import tidelog.v1.GroupsOuterClass.Subscribe;
import tidelog.v1.GroupsOuterClass.TopicPartitions;

/** Keeps a member in its group. It runs beside the handler, so that heartbeats never wait. */
final class Session {
    /** A copy of what a session knows at one moment. */
    record View(
            Channel coordinator,
            int epoch,
            int incarnation,
            ByteString topicId,
            Map<Integer, Long> owned,
            Assignment assignment) {}

    private static final System.Logger LOG = System.getLogger(Session.class.getName());
    private static final int OLDER_BROKERS_LEASE_MS = 3000;

    final String id = UUID.randomUUID().toString();
    private final Cluster cluster;
    private final String group;
    private final String topic;

    // The monitor guards the fields below. It is never held while a call waits.
    private Channel coordinator;
    private ClientCallStreamObserver<SessionRequest> requests;
    private int epoch;
    private long leaseEndNanos = System.nanoTime();
    /** Rises whenever the member is removed from the group. */
    private int incarnation;
    private ByteString topicId = ByteString.EMPTY;
    /** The next offset of each owned partition. */
    private final Map<Integer, Long> owned = new HashMap<>();
    /** The present stream's newest assignment, until it is applied. */
    private Assignment assignment;
    private volatile boolean isLeaving;

    Session(Cluster cluster, String group, String topic) {
        this.cluster = cluster;
        this.group = group;
        this.topic = topic;
    }

    /** Opens one stream after another, until the member leaves or is refused for good. */
    void keep() throws InterruptedException {
        while (!isLeaving) {
            try {
                serve(cluster.coordinator(group));
            } catch (RuntimeException failure) {
                if (Refusal.isFinal(failure)) {
                    throw failure;
                }
                LOG.log(Level.WARNING, "lost the coordinator of {0}; reconnecting: {1}", group, failure);
                Thread.sleep(Cluster.PAUSE);
            }
        }
    }

    /** Joins or resumes, and serves the stream until it ends or falls silent. */
    private void serve(Channel channel) throws InterruptedException {
        // The send times of the requests that await a response.
        var unanswered = new ArrayDeque<>(List.of(System.nanoTime()));
        var inbox = new Inbox(new LinkedBlockingQueue<>());
        long intervalNanos = 0;
        long beatNanos = 0;
        join(channel, inbox);
        try {
            while (true) {
                switch (inbox.items().poll(Cluster.PAUSE.toMillis(), TimeUnit.MILLISECONDS)) {
                    case SessionEvent event -> {
                        if (event.hasJoined()) {
                            var intervalMs = Math.min(1000, event.getJoined().getHeartbeatIntervalMs());
                            intervalNanos = Duration.ofMillis(intervalMs).toNanos();
                            beatNanos = System.nanoTime() + intervalNanos;
                        }
                        handle(event, unanswered);
                    }
                    case Status status when status.isOk() && isLeaving -> {
                        return;
                    }
                    case Status status -> throw status.asRuntimeException();
                    case null, default -> {}
                }
                var now = System.nanoTime();
                if (!unanswered.isEmpty() && now - unanswered.getFirst() >= Cluster.PATIENCE.toNanos()) {
                    throw Status.DEADLINE_EXCEEDED.withDescription("no response").asRuntimeException();
                }
                if (intervalNanos > 0 && now - beatNanos >= 0) {
                    beatNanos = now + intervalNanos;
                    unanswered.addLast(now);
                    beat();
                }
            }
        } finally {
            endStream();
        }
    }

    private synchronized void join(Channel channel, Inbox inbox) {
        coordinator = channel;
        requests = (ClientCallStreamObserver<SessionRequest>) GroupsGrpc.newStub(channel).session(inbox);
        var join = Join.newBuilder()
                .setGroupId(group)
                .setMemberId(id)
                .setMemberEpoch(epoch)
                .setSubscription(Subscribe.newBuilder().addTopics(topic))
                .addAllOwned(ownedPartitions())
                .setClientId("java")
                .setUsesLease(true);
        send(SessionRequest.newBuilder().setJoin(join));
        if (isLeaving) {
            leave();
        }
    }

    private synchronized void endStream() {
        requests.cancel("the member has left this stream", null);
        requests = null;
        assignment = null;
    }

    private synchronized void beat() {
        send(SessionRequest.newBuilder().setHeartbeat(Heartbeat.newBuilder().setMemberEpoch(epoch)));
    }

    private synchronized void handle(SessionEvent event, Deque<Long> unanswered) {
        switch (event.getEventCase()) {
            case JOINED -> {
                var joined = event.getJoined();
                var leaseMs = joined.hasLeaseMs() ? joined.getLeaseMs() : OLDER_BROKERS_LEASE_MS;
                renew(joined.getMemberEpoch(), leaseMs, unanswered.removeFirst());
            }
            case HEARTBEAT -> {
                var response = event.getHeartbeat();
                var leaseMs = response.hasLeaseMs() ? response.getLeaseMs() : OLDER_BROKERS_LEASE_MS;
                renew(response.getMemberEpoch(), leaseMs, unanswered.removeFirst());
            }
            case ASSIGNMENT -> {
                assignment = event.getAssignment();
                epoch = Math.max(epoch, assignment.getMemberEpoch());
            }
            case ENDED -> {
                if (Refusal.isRemoved(event.getEnded())) {
                    owned.clear();
                    assignment = null;
                    epoch = 0;
                    leaseEndNanos = System.nanoTime();
                    incarnation++;
                }
                Refusal.check(event.getEnded());
            }
            case EVENT_NOT_SET -> {}
        }
    }

    private void renew(int newEpoch, int leaseMs, long sentNanos) {
        epoch = Math.max(epoch, newEpoch);
        leaseEndNanos = sentNanos + Duration.ofMillis(leaseMs - leaseMs / 10).toNanos();
    }

    /** Takes the assigned partitions at these offsets, unless the assignment is outdated. */
    synchronized void adopt(Assignment seen, Map<Integer, Long> offsets) {
        if (seen != assignment) {
            return;
        }
        assignment = null;
        owned.clear();
        for (var assigned : seen.getPartitionsList()) {
            topicId = assigned.getTopicId();
            assigned.getPartitionsList().forEach(index -> owned.put(index, offsets.getOrDefault(index, 0L)));
        }
        var revoked = Revoked.newBuilder()
                .setMemberEpoch(epoch)
                .setAssignmentVersion(seen.getVersion())
                .addAllOwned(ownedPartitions());
        send(SessionRequest.newBuilder().setRevoked(revoked));
    }

    synchronized View view() {
        return new View(coordinator, epoch, incarnation, topicId, Map.copyOf(owned), assignment);
    }

    /** True if the member has a lease on the partitions of a view, and owes no handover. */
    synchronized boolean mayProcess(View seen) {
        return incarnation == seen.incarnation() && assignment == null && System.nanoTime() - leaseEndNanos < 0;
    }

    /** Notes that the records before an offset are processed. */
    synchronized void advance(View seen, int partition, long offset) {
        if (incarnation == seen.incarnation()) {
            owned.put(partition, offset);
        }
    }

    synchronized void leave() {
        isLeaving = true;
        send(SessionRequest.newBuilder().setLeave(Leave.getDefaultInstance()));
    }

    private void send(SessionRequest.Builder request) {
        if (requests != null) {
            requests.onNext(request.build());
        }
    }

    private List<TopicPartitions> ownedPartitions() {
        var all = TopicPartitions.newBuilder().setTopic(topic).setTopicId(topicId).addAllPartitions(owned.keySet());
        return owned.isEmpty() ? List.of() : List.of(all.build());
    }

    /** Collects a stream's events, and at last its status. */
    private record Inbox(BlockingQueue<Object> items) implements StreamObserver<SessionEvent> {
        @Override
        public void onNext(SessionEvent event) {
            items.add(event);
        }

        @Override
        public void onError(Throwable failure) {
            items.add(Status.fromThrowable(failure));
        }

        @Override
        public void onCompleted() {
            items.add(Status.OK);
        }
    }
}
