//! The reasons for which a record leaves its queue, although no worker or other queue took it.

use std::ops::{AddAssign, Index, IndexMut};

use crate::record::DeadCause;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DropReason {
    Rejected,
    Expired,
    MaxLength,
    DeliveryLimit,
    Purged,
    /// An operator has discarded a dead record.
    Discarded,
    QueueDeleted,
    Compacted,
    /// Retention or a trim has deleted an unfinished record.
    Deleted,
    ListFull,
    NoRoute,
    TargetFull,
    Circle,
    /// The dead letter of an exclusive queue could not be published.
    LetterFailed,
    /// A message was confirmed while the broker of its exclusive queue was sick, and never arrived.
    SickBroker,
    /// The connection of an exclusive queue was closed, because its queues took too much memory.
    MemoryLimit,
    /// The queue could never store its copy of a message that an SNS topic has confirmed.
    CopyRefused,
}

impl DropReason {
    pub const ALL: [Self; 17] = [
        Self::Rejected,
        Self::Expired,
        Self::MaxLength,
        Self::DeliveryLimit,
        Self::Purged,
        Self::Discarded,
        Self::QueueDeleted,
        Self::Compacted,
        Self::Deleted,
        Self::ListFull,
        Self::NoRoute,
        Self::TargetFull,
        Self::Circle,
        Self::LetterFailed,
        Self::SickBroker,
        Self::MemoryLimit,
        Self::CopyRefused,
    ];

    /// Returns the name in responses and metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Rejected => "rejected",
            Self::Expired => "expired",
            Self::MaxLength => "max_length",
            Self::DeliveryLimit => "delivery_limit",
            Self::Purged => "purged",
            Self::Discarded => "discarded",
            Self::QueueDeleted => "queue_deleted",
            Self::Compacted => "compacted",
            Self::Deleted => "deleted",
            Self::ListFull => "list_full",
            Self::NoRoute => "no_route",
            Self::TargetFull => "target_full",
            Self::Circle => "circle",
            Self::LetterFailed => "letter_failed",
            Self::SickBroker => "sick_broker",
            Self::MemoryLimit => "memory_limit",
            Self::CopyRefused => "copy_refused",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|reason| reason.name() == name)
    }

    /// If no user has asked for such a drop, returns its cause and its cure.
    pub const fn loss(self) -> Option<(&'static str, &'static str)> {
        Some(match self {
            Self::Rejected
            | Self::Expired
            | Self::MaxLength
            | Self::DeliveryLimit
            | Self::Purged
            | Self::Discarded
            | Self::QueueDeleted
            | Self::Compacted => return None,
            Self::Deleted => (
                "retention or a trim deleted them",
                "add workers, set share.retention.hold=true, or raise retention.bytes",
            ),
            Self::SickBroker => ("its sick broker did not take them", "check that broker"),
            Self::MemoryLimit => (
                "the exclusive queues of its connection took too much memory",
                "consume faster, limit its length, or use a queue that is not exclusive",
            ),
            Self::CopyRefused => (
                "it refused copies from an SNS topic",
                "remove the cause that the brokers' logs name, and give the subscription a RedrivePolicy",
            ),
            Self::ListFull => ("it had too many dead ones", "redrive or discard those sooner"),
            Self::NoRoute => ("its dead-letter exchange had no queue for them", "bind one"),
            Self::TargetFull => (
                "a queue of its dead-letter exchange was full",
                "raise that queue's length",
            ),
            Self::Circle => (
                "its dead-letter exchange led only to queues in which they had died before",
                "bind another",
            ),
            Self::LetterFailed => (
                "they could not be sent to its dead-letter exchange",
                "use a queue that is not exclusive",
            ),
        })
    }
}

impl From<DeadCause> for DropReason {
    fn from(cause: DeadCause) -> Self {
        match cause {
            DeadCause::Rejected => Self::Rejected,
            DeadCause::DeliveryLimit => Self::DeliveryLimit,
            DeadCause::Expired => Self::Expired,
            DeadCause::Overflow => Self::MaxLength,
        }
    }
}

/// Numbers of dropped records, by reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Drops([u64; DropReason::ALL.len()]);

impl Drops {
    /// Returns the reasons that have occurred.
    pub fn by_reason(self) -> impl Iterator<Item = (DropReason, u64)> {
        DropReason::ALL
            .into_iter()
            .zip(self.0)
            .filter(|(_, records)| *records > 0)
    }

    /// Returns the unfinished records that their log no longer had.
    pub fn deleted(self) -> u64 {
        self[DropReason::Deleted] + self[DropReason::Compacted]
    }

    /// Returns the dead records that the queue is set to drop, or that its exchange dropped.
    pub fn dead(self) -> u64 {
        use DropReason::{Circle, DeliveryLimit, Expired, MaxLength, NoRoute, Rejected, TargetFull};
        let reasons = [
            Rejected,
            Expired,
            MaxLength,
            DeliveryLimit,
            NoRoute,
            TargetFull,
            Circle,
        ];
        reasons.into_iter().map(|reason| self[reason]).sum()
    }
}

impl Index<DropReason> for Drops {
    type Output = u64;

    fn index(&self, reason: DropReason) -> &u64 {
        &self.0[reason as usize]
    }
}

impl IndexMut<DropReason> for Drops {
    fn index_mut(&mut self, reason: DropReason) -> &mut u64 {
        &mut self.0[reason as usize]
    }
}

impl AddAssign for Drops {
    fn add_assign(&mut self, more: Self) {
        for (reason, records) in more.by_reason() {
            self[reason] += records;
        }
    }
}
