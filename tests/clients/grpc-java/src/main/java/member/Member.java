package member;

import io.grpc.Status;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.FutureTask;
import member.Session.View;
import tidelog.v1.Common;
import tidelog.v1.Common.ErrorCode;
import tidelog.v1.Common.PageRequest;
import tidelog.v1.GroupsGrpc;
import tidelog.v1.GroupsOuterClass.CommitRequest;
import tidelog.v1.GroupsOuterClass.OffsetsRequest;
import tidelog.v1.LogGrpc;
import tidelog.v1.LogOuterClass.FetchRequest;
import tidelog.v1.LogOuterClass.ListOffsetsRequest;

/** A member of a consumer group that reads one topic, by the steps in the comment of Groups.Session. */
public final class Member {
    /** Processes a record. The record is committed only after this has returned. */
    public interface Handler {
        void handle(int partition, Common.Record record) throws Exception;
    }

    private static final System.Logger LOG = System.getLogger(Member.class.getName());
    private static final Duration TIMEOUT = Duration.ofSeconds(30);
    private static final long MAX_FETCH_NANOS = Duration.ofSeconds(64).toNanos();

    private final Cluster cluster;
    private final String group;
    private final String topic;
    private final Session session;
    private final Map<Integer, String> leaders = new HashMap<>();
    /** Each partition's timeout follows its last fetch, because the link may be narrow. */
    private final Map<Integer, Long> lastFetchNanos = new HashMap<>();
    private volatile boolean isStopping;

    public Member(Cluster cluster, String group, String topic) {
        this.cluster = cluster;
        this.group = group;
        this.topic = topic;
        this.session = new Session(cluster, group, topic);
    }

    /** Makes {@link #run} return after the present record. Any thread may call it. */
    public void stop() {
        isStopping = true;
    }

    /** Commits and leaves after {@link #stop}, or once the handler throws, or a broker refuses for good. */
    public void run(Handler handler) throws Exception {
        insist(() -> leaders.putAll(cluster.leaders(topic)));
        var keeping = new FutureTask<Void>(() -> {
            session.keep();
            return null;
        });
        var thread = Thread.ofPlatform().daemon().name("session").start(keeping);
        try {
            while (!isStopping && !keeping.isDone()) {
                var seen = session.view();
                if (seen.owned().isEmpty() || !session.mayProcess(seen)) {
                    Thread.sleep(Cluster.PAUSE);
                }
                for (var partition : seen.owned().keySet()) {
                    read(seen, partition, handler);
                }
                attempt(this::reconcile);
            }
        } finally {
            try {
                if (keeping.isDone()) {
                    keeping.get();
                }
                insist(this::commit);
            } finally {
                session.leave();
                thread.join(TIMEOUT);
                thread.interrupt();
            }
        }
    }

    /** Makes calls. After a failure that may pass, it logs, pauses and returns false. */
    private boolean attempt(Runnable calls) throws InterruptedException {
        try {
            calls.run();
            return true;
        } catch (RuntimeException failure) {
            if (Refusal.isFinal(failure)) {
                throw failure;
            }
            LOG.log(Level.WARNING, "a call for {0} failed; retrying: {1}", topic, failure);
            Thread.sleep(Cluster.PAUSE);
            return false;
        }
    }

    private void insist(Runnable calls) throws InterruptedException {
        var began = System.nanoTime();
        while (!attempt(calls)) {
            if (System.nanoTime() - began > TIMEOUT.toNanos()) {
                calls.run();
                return;
            }
        }
    }

    /** Processes one fetch of a partition, and checks the lease before each record. */
    private void read(View seen, int partition, Handler handler) throws Exception {
        if (isStopping || !session.mayProcess(seen)) {
            return;
        }
        var batch = new Batch(seen.owned().get(partition));
        if (!attempt(() -> fetch(seen, partition, batch))) {
            leaders.remove(partition);
            return;
        }
        for (var record : batch.records) {
            if (isStopping || !session.mayProcess(seen)) {
                return;
            }
            handler.handle(partition, record);
            session.advance(seen, partition, record.getOffset() + 1);
        }
        session.advance(seen, partition, batch.next);
    }

    /** Commits. Only then does it give up the partitions that were taken away, and begin new ones. */
    private void reconcile() {
        var seen = session.view();
        commit();
        if (seen.assignment() == null) {
            return;
        }
        var offsets = new HashMap<Integer, Long>();
        var request = OffsetsRequest.newBuilder()
                .setGroupId(group)
                .addAllPartitions(seen.assignment().getPartitionsList())
                .setStable(true);
        for (var hasMore = request.getPartitionsCount() > 0; hasMore; ) {
            var page = groups(seen).offsets(request.build());
            Refusal.check(page.getError());
            page.getOffsetsList().forEach(committed -> offsets.put(committed.getPartition(), committed.getOffset()));
            request.setPage(PageRequest.newBuilder().setToken(page.getNextToken()));
            hasMore = !page.getNextToken().isEmpty();
        }
        session.adopt(seen.assignment(), offsets);
    }

    private void commit() {
        var seen = session.view();
        if (seen.owned().isEmpty()) {
            return;
        }
        var request = CommitRequest.newBuilder().setGroupId(group).setMemberId(session.id).setMemberEpoch(seen.epoch());
        seen.owned().forEach((partition, offset) -> request.addOffsetsBuilder()
                .setTopic(topic)
                .setTopicId(seen.topicId())
                .setPartition(partition)
                .setOffset(offset));
        var response = groups(seen).commit(request.build());
        Refusal.check(response.getError());
        for (var failure : response.getFailuresList()) {
            // The next assignment takes the partitions of a deleted topic away.
            if (failure.getError().getCode() != ErrorCode.ERROR_CODE_UNKNOWN_TOPIC_ID_VALUE) {
                Refusal.check(failure.getError());
            }
        }
    }

    private static GroupsGrpc.GroupsBlockingStub groups(View seen) {
        return GroupsGrpc.newBlockingStub(seen.coordinator()).withDeadlineAfter(Cluster.PATIENCE);
    }

    private void fetch(View seen, int partition, Batch batch) {
        var timeoutNanos = Cluster.PATIENCE.toNanos() + 2 * lastFetchNanos.getOrDefault(partition, 0L);
        var log = leader(partition).withDeadlineAfter(Duration.ofNanos(Math.min(timeoutNanos, MAX_FETCH_NANOS)));
        var request = FetchRequest.newBuilder().setMaxWaitMs(100).setMinBytes(1).setPlainRecords(true);
        request.addPartitionsBuilder()
                .setTopic(topic)
                .setTopicId(seen.topicId())
                .setPartition(partition)
                .setFetchOffset(batch.next);
        var began = System.nanoTime();
        try {
            for (var fetched : log.fetch(request.build()).getPartitionsList()) {
                if (fetched.getError().getCode() == ErrorCode.ERROR_CODE_OFFSET_OUT_OF_RANGE_VALUE) {
                    batch.next = logStart(log, seen, partition);
                } else {
                    Refusal.check(fetched.getError());
                    batch.records = fetched.getRecordsList();
                    batch.next = Math.max(batch.next, fetched.getNextOffset());
                }
            }
        } finally {
            lastFetchNanos.put(partition, System.nanoTime() - began);
        }
    }

    private long logStart(LogGrpc.LogBlockingStub log, View seen, int partition) {
        var request = ListOffsetsRequest.newBuilder();
        request.addPartitionsBuilder().setTopic(topic).setTopicId(seen.topicId()).setPartition(partition).setEarliest(true);
        var start = log.listOffsets(request.build()).getPartitions(0);
        Refusal.check(start.getError());
        LOG.log(Level.WARNING, "{0}-{1} starts at {2}", topic, partition, start.getOffset());
        return start.getOffset();
    }

    private LogGrpc.LogBlockingStub leader(int partition) {
        if (!leaders.containsKey(partition)) {
            leaders.putAll(cluster.leaders(topic));
        }
        if (!leaders.containsKey(partition)) {
            throw Status.UNAVAILABLE.withDescription("partition " + partition + " has no leader").asRuntimeException();
        }
        return LogGrpc.newBlockingStub(cluster.channel(leaders.get(partition)));
    }

    /** Fetched records, and the offset at which to go on after them. */
    private static final class Batch {
        List<Common.Record> records = List.of();
        long next;

        Batch(long offset) {
            next = offset;
        }
    }
}
