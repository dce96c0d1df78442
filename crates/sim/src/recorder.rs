//! Records a run's history: passes events to the checker, counts them, and keeps the latest for
//! display.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::{self, Debug};
use std::time::Duration;

use tidelog_history::event::Name;
use tidelog_history::{Checker, Digest, Event, EventKind, Invariant, Violation};
use tidelog_types::{LeaderEpoch, Offset, PartitionIndex};

/// Number of events kept for display with a violation.
const KEPT: usize = 400;

/// Coverage counters of a run. They show which situations the run reached, and so which ones it
/// tested.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RunStats {
    /// Events in the history.
    pub events: u64,
    /// Faults that were injected.
    pub faults: u64,
    /// Client requests that got a response.
    pub operations: u64,
    /// Records whose produce was acknowledged.
    pub acknowledged: u64,
    /// Produces whose outcome the producer never learned.
    pub unknown: u64,
    /// Produces that were recognized as duplicates.
    pub duplicates: u64,
    /// Log tails that were truncated.
    pub truncations: u64,
    /// Producer states that were rebuilt from a log.
    pub rebuilds: u64,
    /// Number of follower fetches whose disk read had to wait for other reads.
    pub deferred_fetches: u64,
    /// Number of times that a replica became a partition's leader.
    pub leaderships: u64,
    /// Number of leaders that were elected from the eligible leader replicas (ELR).
    pub elected_from_elr: u64,
    /// Replicas that joined an ISR.
    pub joins: u64,
    /// Brokers that were fenced.
    pub fencings: u64,
    /// Brokers that fenced themselves.
    pub self_fencings: u64,
    /// Number of times that a group coordinator's log was trimmed after a snapshot.
    pub cut_logs: u64,
    /// Forged proposals that the metadata leader refused.
    pub forgeries: u64,
    /// Number of times that a broker became the metadata leader.
    pub metadata_leaders: u64,
    /// Metadata leaders that stepped down because they were unreachable.
    pub resignations: u64,
    /// Runs in which one broker became unreachable and the others carried on.
    pub unreachable_runs: u64,
    /// Runs in which a broker stayed away until all its replicas were replaced.
    pub brokers_replaced: u64,
    /// Marks of sick brokers that began.
    pub marks: u64,
    /// Marks that took leaderships away.
    pub severe_marks: u64,
    /// Marks that a fault proposed without evidence.
    pub false_verdicts: u64,
    /// Faults that began while a broker was marked.
    pub faults_during_marks: u64,
    /// Metadata leaders that were replaced while the voters shunned them.
    pub shunned_leaders: u64,
    /// Offset fetches that were refused because a follower knew a later leader.
    pub deposed_reads: u64,
    /// Number of voters that lost their disk and rejoined the quorum with a new data directory.
    pub voters_replaced: u64,
    /// Number of changes to voters that an operator chose.
    pub voter_changes: u64,
    /// Number of removed brokers whose ids were given to empty machines.
    pub brokers_removed: u64,
    /// Coordinators that began to serve.
    pub coordinators: u64,
    /// Members that were removed after a timeout.
    pub members_removed: u64,
    /// Commits that were acknowledged.
    pub commits: u64,
    /// Commits from zombie members that were refused.
    pub zombie_commits: u64,
    /// Calls of handlers that succeeded.
    pub finished_turns: u64,
    /// Calls of handlers that failed.
    pub failed_turns: u64,
    /// Calls of handlers that outlasted their member's hold on the partition.
    pub lost_turns: u64,
    /// Records that were skipped, because a commit's ranges had them.
    pub inherited_records: u64,
    /// Number of times that a group coordinator reloaded its state without a leader change.
    pub interrupted_coordinators: u64,
    /// Number of coordinator commands whose records were only partly appended.
    pub cut_decisions: u64,
    /// Members that were disconnected for not reading their stream.
    pub slow_members: u64,
    /// Groups that were deleted.
    pub deleted_groups: u64,
    /// Produces refused because the ISR was too small.
    pub under_min_isr: u64,
    /// Number of times that a replica's log start offset advanced.
    pub trims: u64,
    /// Record deletions that were committed and acknowledged.
    pub deletions: u64,
    /// Logs that were trimmed by retention.
    pub expiries: u64,
    /// Batches that lost records to compaction.
    pub compacted_batches: u64,
    /// Number of times that compaction merged several emptied batches into one header.
    pub merged_batches: u64,
    /// Number of times that only the tail of a merged empty batch was sent to a follower, because
    /// the follower's log ended inside that batch.
    pub cut_batches: u64,
    /// Number of partly deleted batches that were sent to a follower, whose log starts in the
    /// middle of the batch.
    pub trimmed_batches: u64,
    /// Changes of min.insync.replicas.
    pub alterations: u64,
    /// Topics that were restored after their deletion.
    pub restored_topics: u64,
    /// Partitions that were added to topics.
    pub added_partitions: u64,
    /// Replicas that brokers deleted after a move.
    pub moved_replicas: u64,
    /// Fetches of copies that waited for their turn.
    pub held_copies: u64,
    /// Clusters that moved to a higher feature level.
    pub upgrades: u64,
    /// Metadata disks that lost synced entries.
    pub forgetful_disks: u64,
    /// Records that the workers of queues got.
    pub deliveries: u64,
    /// Deliveries that were not the first of their record.
    pub redeliveries: u64,
    /// Acknowledgements that a queue refused.
    pub stale_receipts: u64,
    /// Streams of workers that were resumed after a break.
    pub resumed_streams: u64,
    /// Dead records that were copied to the dead-letter topic.
    pub dead_letters: u64,
    /// Dead letters whose originals were opened again.
    pub redrives: u64,
    /// Answers of queues that retention used.
    pub holds: u64,
    /// Unfinished records of queues that were deleted.
    pub lost_records: u64,
    /// Times that a queue's end went back, because a new leader lacked scanned records.
    pub rewinds: u64,
    /// Number of times that a full list held up a worker, or dropped dead records.
    pub full_lists: u64,
    /// Batches that snapshots of the queues' state wrote.
    pub queue_snapshots: u64,
    /// Records that were left out for their message id.
    pub duplicate_ids: u64,
    /// Message ids that new leaders read from their logs.
    pub recalled_ids: u64,
    pub committed_transactions: u64,
    /// Transactions that their producer or its next instance aborted.
    pub aborted_transactions: u64,
    pub timed_out_transactions: u64,
    /// Acks that AMQP's publishers got.
    pub confirms: u64,
    /// Nacks that AMQP's publishers got.
    pub nacks: u64,
    /// Messages that went to several stored queues.
    pub fan_outs: u64,
    /// Batches of a broker's publisher that got no response.
    pub lost_attempts: u64,
    /// Bindings that were confirmed.
    pub bindings: u64,
    /// Channels that got `close-ok`.
    pub closed_channels: u64,
    /// Number of times that a prefetch held up a consumer.
    pub full_prefetches: u64,
    /// Entries of the routing that went with a broker's incarnation.
    pub evictions: u64,
    /// Queues that `x-expires` deleted.
    pub expired_queues: u64,
    /// Queues that a client deleted, or that went with their last consumer.
    pub deleted_queues: u64,
    /// Records that a time to live dropped.
    pub dropped_by_ttl: u64,
    /// Records that a length limit dropped.
    pub dropped_by_length: u64,
    /// Records that ended with their queue.
    pub dropped_with_queue: u64,
    /// Dead letters that a deleted queue sent.
    pub letters_after_deletion: u64,
    /// Changes of the routing that were confirmed without a sick broker.
    pub passed_brokers: u64,
    pub unclean_elections: u64,
    /// Segments that an archive listed.
    pub segments: u64,
    pub generations: u64,
    pub packs: u64,
    pub lost_packs: u64,
    /// Number of times that a replica evicted records.
    pub evicted_logs: u64,
    /// Logs that were reset to a segment's end.
    pub tail_starts: u64,
    /// Those of them that were elected (R35).
    pub reset_leaders: u64,
    /// Reads of evicted records.
    pub cold_reads: u64,
    pub cold_queue_reads: u64,
    /// Local reads that were repeated (R33).
    pub overtaken_reads: u64,
    /// Number of times that retention deleted only evicted records.
    pub cold_expiries: u64,
    /// Points that were restored and checked.
    pub restores: u64,
    pub restores_of_transactions: u64,
    pub restores_of_earlier_points: u64,
    /// Packs that were written again without erased records.
    pub editions: u64,
    pub rows_behind: u64,
    /// Rows whose tails lie in later segments.
    pub covered_rows: u64,
    /// Markers and permits that a cut delayed.
    pub held_markers: u64,
    pub swept_objects: u64,
    /// Archives of topics that were purged or opted out.
    pub dropped_archives: u64,
    /// Purges that were reported as erased from the bucket.
    pub erasures: u64,
    /// Requests that the store failed.
    pub failed_requests: u64,
    /// Writes and deletions that took effect after their failure.
    pub late_edits: u64,
    pub foreign_clusters: u64,
    /// Number of times that R38 stopped a cluster.
    pub bucket_stops: u64,
    /// Days that passed in the runs of groups.
    pub days: u64,
    /// Records that members got in those runs.
    pub accounted_records: u64,
    /// Members' beginnings that were found in the leaders' notes.
    pub beginnings: u64,
    pub recreated_topics: u64,
    /// Offsets that were raised to their log start.
    pub raised_offsets: u64,
    /// Number of times that a client's position was deleted under it.
    pub jumps: u64,
    /// Number of times that the default retention stopped waiting for lack of room.
    pub expiries_without_room: u64,
    /// Groups that a full coordinator deleted.
    pub evicted_groups: u64,
    /// The longest time from healing until every partition had acknowledged a produce, in
    /// milliseconds.
    pub recovery_ms: u64,
}

impl RunStats {
    /// Adds another run's counters. For times, the maximum is kept.
    pub fn add(&mut self, other: &Self) {
        for ((_, sum), (_, more)) in self.fields().into_iter().zip(other.figures()) {
            *sum += more;
        }
        self.recovery_ms = self.recovery_ms.max(other.recovery_ms);
    }

    /// Returns every counter with its name.
    pub fn figures(&self) -> Vec<(&'static str, u64)> {
        let mut copy = *self;
        let mut figures: Vec<_> = copy
            .fields()
            .into_iter()
            .map(|(name, figure)| (name, *figure))
            .collect();
        figures.push(("worst time to acknowledge after healing, ms", self.recovery_ms));
        figures
    }

    /// Returns the counters that are summed.
    fn fields(&mut self) -> Vec<(&'static str, &mut u64)> {
        vec![
            ("events", &mut self.events),
            ("faults", &mut self.faults),
            ("operations", &mut self.operations),
            ("acknowledged records", &mut self.acknowledged),
            ("sends of unknown fate", &mut self.unknown),
            ("duplicates", &mut self.duplicates),
            ("fetches that waited to read", &mut self.deferred_fetches),
            ("leaderships", &mut self.leaderships),
            ("elections from the ELR", &mut self.elected_from_elr),
            ("joins of an ISR", &mut self.joins),
            ("truncations", &mut self.truncations),
            ("producers' states rebuilt", &mut self.rebuilds),
            ("refused for too small an ISR", &mut self.under_min_isr),
            ("fencings", &mut self.fencings),
            ("fencings of oneself", &mut self.self_fencings),
            ("forged proposals refused", &mut self.forgeries),
            ("logs of coordinators cut", &mut self.cut_logs),
            ("metadata leaderships", &mut self.metadata_leaders),
            ("metadata leaders that gave up", &mut self.resignations),
            (
                "runs with a broker that nobody reached",
                &mut self.unreachable_runs,
            ),
            ("brokers replaced", &mut self.brokers_replaced),
            ("brokers marked as sick", &mut self.marks),
            ("and severely", &mut self.severe_marks),
            ("marks proposed without evidence", &mut self.false_verdicts),
            ("faults during a mark", &mut self.faults_during_marks),
            ("sick metadata leaders replaced", &mut self.shunned_leaders),
            ("reads stopped at a replaced leader", &mut self.deposed_reads),
            ("voters replaced", &mut self.voters_replaced),
            ("voter changes", &mut self.voter_changes),
            ("brokers removed", &mut self.brokers_removed),
            ("coordinators loaded", &mut self.coordinators),
            ("members removed", &mut self.members_removed),
            ("commits", &mut self.commits),
            ("commits refused", &mut self.zombie_commits),
            ("handlers that succeeded", &mut self.finished_turns),
            ("handlers that failed", &mut self.failed_turns),
            ("handlers that lost their partition", &mut self.lost_turns),
            ("records skipped by ranges", &mut self.inherited_records),
            ("coordinators interrupted", &mut self.interrupted_coordinators),
            ("decisions of coordinators cut", &mut self.cut_decisions),
            ("slow members cut off", &mut self.slow_members),
            ("groups deleted", &mut self.deleted_groups),
            ("log starts moved", &mut self.trims),
            ("deletions of records", &mut self.deletions),
            ("logs cut by retention", &mut self.expiries),
            ("batches compacted", &mut self.compacted_batches),
            ("emptied batches made one", &mut self.merged_batches),
            ("and sent in part", &mut self.cut_batches),
            ("partly deleted batches copied", &mut self.trimmed_batches),
            ("changes of min.insync.replicas", &mut self.alterations),
            ("topics restored", &mut self.restored_topics),
            ("partitions added", &mut self.added_partitions),
            ("replicas moved", &mut self.moved_replicas),
            ("copies held back", &mut self.held_copies),
            ("clusters upgraded", &mut self.upgrades),
            ("disks that forgot", &mut self.forgetful_disks),
            ("deliveries of queues", &mut self.deliveries),
            ("and repeated ones", &mut self.redeliveries),
            ("stale receipts", &mut self.stale_receipts),
            ("streams resumed", &mut self.resumed_streams),
            ("dead letters", &mut self.dead_letters),
            ("dead letters redriven", &mut self.redrives),
            ("holds on retention", &mut self.holds),
            ("unfinished records deleted", &mut self.lost_records),
            ("scans taken back", &mut self.rewinds),
            ("full lists", &mut self.full_lists),
            ("batches of queues' snapshots", &mut self.queue_snapshots),
            ("duplicates by message id", &mut self.duplicate_ids),
            ("message ids read back", &mut self.recalled_ids),
            ("committed transactions", &mut self.committed_transactions),
            ("aborted transactions", &mut self.aborted_transactions),
            ("timed-out transactions", &mut self.timed_out_transactions),
            ("AMQP: confirms", &mut self.confirms),
            ("AMQP: nacks", &mut self.nacks),
            ("AMQP: messages to several queues", &mut self.fan_outs),
            ("AMQP: batches without a response", &mut self.lost_attempts),
            ("AMQP: bindings", &mut self.bindings),
            ("AMQP: channels closed", &mut self.closed_channels),
            ("AMQP: full prefetches", &mut self.full_prefetches),
            ("AMQP: entries evicted", &mut self.evictions),
            ("AMQP: queues expired", &mut self.expired_queues),
            ("AMQP: queues deleted", &mut self.deleted_queues),
            ("records dropped by a TTL", &mut self.dropped_by_ttl),
            ("records dropped by a length limit", &mut self.dropped_by_length),
            ("records dropped with their queue", &mut self.dropped_with_queue),
            ("dead letters of deleted queues", &mut self.letters_after_deletion),
            ("edits confirmed without a sick broker", &mut self.passed_brokers),
            ("bucket: unclean elections", &mut self.unclean_elections),
            ("bucket: segments", &mut self.segments),
            ("bucket: generations", &mut self.generations),
            ("bucket: packs", &mut self.packs),
            ("bucket: packs lost", &mut self.lost_packs),
            ("bucket: evictions", &mut self.evicted_logs),
            ("bucket: replicas started at the tail", &mut self.tail_starts),
            ("bucket: and before they led", &mut self.reset_leaders),
            ("bucket: reads of evicted records", &mut self.cold_reads),
            ("bucket: and by queues", &mut self.cold_queue_reads),
            (
                "bucket: reads overtaken by an eviction",
                &mut self.overtaken_reads,
            ),
            ("bucket: expiries of evicted records", &mut self.cold_expiries),
            ("bucket: points restored", &mut self.restores),
            (
                "bucket: and with transactions",
                &mut self.restores_of_transactions,
            ),
            (
                "bucket: earlier points restored again",
                &mut self.restores_of_earlier_points,
            ),
            ("bucket: editions of packs", &mut self.editions),
            ("bucket: rows that were behind", &mut self.rows_behind),
            ("bucket: rows covered by later segments", &mut self.covered_rows),
            ("bucket: markers and permits held", &mut self.held_markers),
            ("bucket: objects deleted", &mut self.swept_objects),
            ("bucket: archives given up", &mut self.dropped_archives),
            ("bucket: purges erased", &mut self.erasures),
            ("bucket: failed requests", &mut self.failed_requests),
            ("bucket: edits after their failure", &mut self.late_edits),
            ("bucket: other clusters in the folder", &mut self.foreign_clusters),
            ("bucket: stops", &mut self.bucket_stops),
            ("groups: days", &mut self.days),
            ("groups: records delivered", &mut self.accounted_records),
            ("groups: beginnings observed", &mut self.beginnings),
            ("groups: topics created again", &mut self.recreated_topics),
            ("groups: offsets raised", &mut self.raised_offsets),
            ("groups: jumps of running clients", &mut self.jumps),
            ("groups: expiries without room", &mut self.expiries_without_room),
            ("groups: groups evicted", &mut self.evicted_groups),
        ]
    }
}

/// Options for observing a run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Options {
    /// Print every event.
    pub trace: bool,
    /// Compute a digest over the text of all events.
    pub digest: bool,
    /// Keep all events, not only the latest.
    pub keep: bool,
}

/// The way in which a run failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureKind {
    Invariant(Invariant),
    /// A failed assertion or any other panic.
    Panic,
}

impl fmt::Display for FailureKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Invariant(invariant) => f.pad(invariant.name()),
            Self::Panic => f.pad("panic"),
        }
    }
}

/// The first violation in a run.
#[derive(Debug, Clone)]
pub(crate) struct Failure {
    pub(crate) broken: FailureKind,
    pub(crate) what: String,
}

/// Records the history of a run.
pub(crate) struct Recorder {
    options: Options,
    checker: Checker,
    kept: VecDeque<Event>,
    digest: Digest,
    pub(crate) stats: RunStats,
    /// The first violation, if any.
    pub(crate) violation: Option<Failure>,
    /// The highest metadata index whose changes are in the history.
    pub(crate) metadata_index: u64,
    /// For each partition of the offsets topic, the offset up to which member joins and removals
    /// have been recorded in the history.
    members: BTreeMap<PartitionIndex, Offset>,
    /// Positions of the records that coordinators appended because a member timed out.
    silent: BTreeSet<RecordPosition>,
}

/// The position of a coordinator's record in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RecordPosition {
    /// The partition of the offsets topic.
    pub(crate) partition: PartitionIndex,
    /// The leader epoch in which the record was appended.
    pub(crate) epoch: LeaderEpoch,
    /// The offset after the record.
    pub(crate) end: Offset,
}

impl Recorder {
    /// Creates an empty recorder.
    pub(crate) fn new(options: Options) -> Self {
        Self {
            options,
            checker: Checker::new(),
            kept: VecDeque::with_capacity(KEPT),
            digest: Digest::default(),
            stats: RunStats::default(),
            violation: None,
            metadata_index: 0,
            members: BTreeMap::new(),
            silent: BTreeSet::new(),
        }
    }

    /// Records an event and checks it.
    pub(crate) fn record(&mut self, at: Duration, what: EventKind) {
        let event = Event { at, kind: what };
        self.stats.events += 1;
        if self.options.digest {
            self.digest.take(&event);
        }
        if self.options.trace {
            println!("{event}");
        }
        if self.kept.len() == KEPT && !self.options.keep {
            self.kept.pop_front();
        }
        // Keep the event before checking it, so that it is shown even if the check panics.
        self.kept.push_back(event);
        if self.violation.is_none()
            && let Some(event) = self.kept.back()
            && let Err(violation) = self.checker.take(event)
        {
            self.violated(&violation);
        }
    }

    /// Runs the final checks at the end of the history.
    pub(crate) fn finish(&mut self) {
        if self.violation.is_none()
            && let Err(violation) = std::mem::take(&mut self.checker).finish()
        {
            self.violated(&violation);
        }
    }

    /// Reports an invariant violation that the simulation found directly, rather than through a
    /// history event.
    pub(crate) fn fail(&mut self, invariant: Invariant, why: &str) {
        let what = format!("{invariant}: {why}");
        self.break_off(FailureKind::Invariant(invariant), what);
    }

    /// Records a failure. Only the first one is kept.
    pub(crate) fn break_off(&mut self, broken: FailureKind, what: String) {
        self.violation.get_or_insert(Failure { broken, what });
    }

    fn violated(&mut self, violation: &Violation) {
        let broken = FailureKind::Invariant(violation.invariant);
        self.break_off(broken, violation.to_string());
    }

    /// Returns the digest of the history so far.
    pub(crate) fn digest(&self) -> u64 {
        self.digest.value()
    }

    /// Returns the latest events, or all of them if `Options::keep` is set.
    pub(crate) fn events(&self) -> &VecDeque<Event> {
        &self.kept
    }

    /// Returns the latest events as lines of text.
    pub(crate) fn tail(&self) -> Vec<String> {
        self.kept.iter().map(ToString::to_string).collect()
    }

    /// Notes that the coordinator appended the record at `place` because a member timed out.
    pub(crate) fn note_timeout(&mut self, place: RecordPosition) {
        self.silent.insert(place);
    }

    /// Records a member's join or removal once the coordinator's record at `place` is replicated,
    /// unless the event is already in the history. A removal is skipped if the member left
    /// voluntarily, because the member records that itself.
    pub(crate) fn record_membership(&mut self, at: Duration, place: RecordPosition, what: EventKind) {
        let known = self.members.entry(place.partition).or_default();
        if place.end <= *known {
            return;
        }
        *known = place.end;
        let is_removal = matches!(what, EventKind::MemberRemoved { .. });
        if is_removal && !self.silent.remove(&place) {
            return;
        }
        self.stats.members_removed += u64::from(is_removal);
        self.record(at, what);
    }
}

/// Converts a member id or group id to the `Name` type that history events use.
pub(crate) fn name(text: &str) -> Name {
    text.into()
}

/// Returns a digest of a value's debug output.
pub(crate) fn digest_of(value: &impl Debug) -> u64 {
    Digest::of_value(value)
}

/// Folds a value into an existing digest.
pub(crate) fn digest_onto(before: u64, value: &impl Debug) -> u64 {
    Digest::of_value(&(before, value))
}
