//! The names by which brokers report why a queue is held up.

/// The kind of a queue's hindrance, without its details.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HindranceKind {
    /// One of the queue's topics is deleted.
    TopicDeleted,
    /// A partition has no leader.
    NoLeader,
    /// A partition's leader fails, or does not respond.
    Unreadable,
    /// Workers have locked as many records as they may.
    LockLimit,
    /// The queue has too many unfinished records to look at newer ones.
    ListFull,
    /// Dead records cannot be copied to the dead-letter topic.
    DeadLettersStuck,
    /// Records wait behind an open transaction.
    OpenTransaction,
    /// The worker's user has exceeded its fetch quota.
    Throttled,
    /// A request has failed, and may succeed later.
    Unavailable,
    /// No queue or group reads the dead-letter topic. Deliveries go on.
    DeadLettersUnread,
    /// The queue copies dead records without any user's rights. Deliveries go on.
    NoOwner,
}

impl HindranceKind {
    const ALL: [Self; 11] = [
        Self::TopicDeleted,
        Self::NoLeader,
        Self::Unreadable,
        Self::LockLimit,
        Self::ListFull,
        Self::DeadLettersStuck,
        Self::OpenTransaction,
        Self::Throttled,
        Self::Unavailable,
        Self::DeadLettersUnread,
        Self::NoOwner,
    ];

    /// Returns the name in gRPC responses and in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::TopicDeleted => "topic_deleted",
            Self::NoLeader => "no_leader",
            Self::Unreadable => "unreadable",
            Self::LockLimit => "lock_limit",
            Self::ListFull => "list_full",
            Self::DeadLettersStuck => "dead_letters_stuck",
            Self::OpenTransaction => "open_transaction",
            Self::Throttled => "throttled",
            Self::Unavailable => "unavailable",
            Self::DeadLettersUnread => "dead_letters_unread",
            Self::NoOwner => "no_owner",
        }
    }

    /// Returns the advice that tools show apart, if a message of this kind ends with it. The
    /// client's released `Hindrance` has no field in which advice could travel.
    pub const fn usual_advice(self) -> &'static str {
        match self {
            Self::TopicDeleted => "restore it to continue",
            Self::NoLeader | Self::Unreadable => "check the cluster's health",
            Self::LockLimit => "acknowledge records sooner, or raise share.partition.max.record.locks",
            Self::ListFull => {
                "add workers, redrive or discard the dead records, or wait for the delayed ones"
            }
            Self::NoOwner => "check who reads that topic, and run `tidelog queue take-over`",
            Self::Unavailable => "retry, and check the cluster's health",
            Self::DeadLettersStuck | Self::DeadLettersUnread | Self::OpenTransaction | Self::Throttled => "",
        }
    }

    /// Returns `None` for a kind that only newer brokers know.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_names_of_hindrances_stay_known() {
        let names = "topic_deleted no_leader unreadable lock_limit list_full dead_letters_stuck \
                     open_transaction throttled unavailable dead_letters_unread no_owner";
        let kinds: Vec<_> = names.split(' ').filter_map(HindranceKind::from_name).collect();
        assert_eq!(kinds, HindranceKind::ALL);
        assert_eq!(HindranceKind::from_name("paused"), None);
    }
}
