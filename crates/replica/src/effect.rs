//! Actions that a replica's driver must perform.

use tidelog_types::{BrokerId, LeaderEpoch, Offset, ProducerId, ProducerState};

use crate::IsrProposal;

/// One action for the driver. Effects must be performed in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// The replica is now the leader. Its reads and responses carry this epoch.
    BecameLeader {
        epoch: LeaderEpoch,
        /// The log end when the leadership began (R4).
        start_offset: Offset,
    },
    /// The replica is now a follower. Fetch from `leader`, starting at
    /// [`crate::Replica::next_fetch`].
    BecameFollower {
        leader: BrokerId,
        /// The leader's epoch.
        epoch: LeaderEpoch,
    },
    /// The replica neither leads nor follows.
    WentOffline,
    /// The written end advanced, so followers can read more.
    Written(Offset),
    /// The durable end advanced. A leader acknowledges `acks=1` produces, and a follower reports it
    /// to its leader.
    Durable(Offset),
    /// The high watermark advanced. Acknowledge `acks=all` produces and let consumers read on.
    HighWatermark(Offset),
    /// The new log start offset is durable on this broker. A follower reports it to its leader.
    DurableStart(Offset),
    /// This replica no longer needs tombstones below this offset. A follower reports it to its
    /// leader.
    CleanEnd(Offset),
    /// No replica needs tombstones below this offset. A leader sends it to its followers.
    DeleteHorizon(Offset),
    /// The deletion of the records below this offset is now permanent, even if another in-sync
    /// replica becomes leader. Acknowledge the pending DeleteRecords requests.
    CommittedStart(Offset),
    /// Fail all pending produce requests with an error that leaves open whether their records were
    /// stored.
    FailProduces(LostProduces),
    /// Propose this ISR change to the metadata log, and report the outcome to
    /// [`crate::Replica::isr_changed`].
    ProposeIsr(IsrProposal),
    /// Remove the log's tail.
    Truncate {
        /// The new log end.
        to: Offset,
        /// The state after the truncation of each producer that it affects.
        producers: Vec<ProducerState>,
        /// Producers whose state is removed entirely.
        forgotten: Vec<ProducerId>,
    },
    /// Move the log start, at most to the log end.
    Trim {
        /// The new log start.
        log_start: Offset,
    },
    /// Empty the log atomically and discard its leader epochs. It then starts and ends at `start`,
    /// even if that is below the old log start.
    ResetLog {
        /// The new log start.
        start: Offset,
        /// The complete new producer state.
        producers: Vec<ProducerState>,
    },
    /// A truncation needs the producer state as of the new log end. Replay the batches from `from`
    /// to `until` into a [`crate::ProducerTable`], and pass the table's states to
    /// [`crate::Replica::producers_rebuilt`] (R9, P25).
    RebuildProducers {
        /// The log start.
        from: Offset,
        /// The log end after the truncation.
        until: Offset,
    },
    /// Fetch again. Either a truncation that blocked fetching is done, or the durable offsets
    /// reported in the last fetch are out of date.
    FetchAgain,
    /// The tasks of tiered storage may have new work for this replica.
    ArchiveWork,
    /// Committed records were truncated. This cannot happen (P23) unless an unclean election was
    /// allowed. Log it prominently and count it.
    TruncatedCommitted {
        /// The new log end.
        new_end: Offset,
        /// The previous high watermark. Records from `new_end` up to here were committed.
        high_watermark: Offset,
    },
}

/// The reason why appended produces cannot be acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LostProduces {
    /// This replica is no longer the leader.
    LeadershipLost,
    /// The committed ISR is smaller than min.insync.replicas (R2).
    NotEnoughReplicas,
}
