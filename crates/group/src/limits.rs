//! Group limits. Limits shared with other crates are in `tidelog_types::limits`.

use std::time::Duration;

use tidelog_types::fair;

/// Maximum number of members per group. Kafka's group.consumer.max.size is unlimited by default,
/// but here the records of one decision must fit in a batch.
pub const MAX_MEMBERS_PER_GROUP: usize = 1_000;
/// Maximum total length of a subscription's topic names, in bytes. The number of topics is not
/// limited, because a client cannot join with only part of its subscription.
pub const MAX_SUBSCRIBED_BYTES: usize = 512 * 1024;
/// Maximum length of a subscription's regular expression, in bytes.
pub const MAX_REGEX_BYTES: usize = 1_024;
/// Maximum size of a compiled regular expression, in bytes.
pub const MAX_COMPILED_REGEX_BYTES: usize = 1024 * 1024;
/// Maximum number of partitions per commit. The commit's records must fit in one batch.
pub const MAX_OFFSETS_PER_COMMIT: usize = 4_000;
/// Maximum stored length of a client id or host, in bytes. Longer values are truncated.
pub const MAX_CLIENT_NAME_BYTES: usize = 255;
/// Minimum and maximum max.poll.interval. Values outside the range are clamped.
pub const MAX_POLL_INTERVAL_BOUNDS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_hours(24));
/// The max.poll.interval used if a member does not send one.
pub const DEFAULT_MAX_POLL_INTERVAL: Duration = Duration::from_mins(5);
/// Maximum number of groups per coordinator below feature level 5, and then of one user.
pub const MAX_GROUPS: usize = 100_000;
/// Maximum number of protocols that a member of a classic group may offer.
pub const MAX_CLASSIC_PROTOCOLS: usize = 16;
/// Maximum size of a classic member's metadata over all its protocols, in bytes. The Java consumer
/// offers two protocols, and lists its topics in both.
pub const MAX_CLASSIC_METADATA_BYTES: usize = 1024 * 1024;
/// Maximum size of the metadata of all members of a classic group, in bytes. It is written as one
/// record, together with the assignment.
pub const MAX_CLASSIC_GROUP_BYTES: usize = 3 * 1024 * 1024;
/// Maximum total size of a classic group's assignment, in bytes.
pub const MAX_CLASSIC_ASSIGNMENT_BYTES: usize = 3 * 1024 * 1024;
/// Maximum time that a new member of a classic group waits for the others to join, as in Kafka. The
/// limit is needed because the member's client may have given up without notice.
pub const NEW_MEMBER_JOIN_TIMEOUT: Duration = Duration::from_mins(5);
/// Time that a member with a lease has to find a new coordinator.
pub const FAILOVER_SESSION: Duration = Duration::from_secs(7);
/// Delay before an internally generated decision is retried after its append failed.
pub const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Interval at which empty groups are checked for expired offsets (Kafka's
/// offsets.retention.check.interval.ms).
pub const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_mins(10);
/// Time for which a producer's last marker is remembered, at least. No request waits that long for
/// its permit.
pub const MARKER_MEMORY: Duration = Duration::from_mins(5);
/// Allowance for the time that metadata about a new partition takes to spread, plus clock skew
/// between brokers, in milliseconds. A group that is created at most this long after a partition
/// was added still reads that partition from the start.
pub const NEW_PARTITION_MARGIN_MS: i64 = 60_000;
/// Time for which a topic or partition counts as new, in milliseconds. Kafka's clients look for new
/// ones every five minutes.
pub const YOUNG_MS: u64 = 10 * 60 * 1000;
/// A group's last use of a topic is written again once it is this old, in milliseconds.
pub const USE_RENEWAL_MS: i64 = 60 * 60 * 1000;
/// Time without use after which a group may be deleted, if its creator needs the room or it has
/// never committed.
pub const EVICTABLE_AFTER: Duration = Duration::from_hours(7 * 24);
/// Minimum time between two searches for groups to evict.
pub const EVICTION_PAUSE: Duration = Duration::from_secs(10);
/// The pause between two target assignments of a group grows by this much for each member.
pub const PAUSE_PER_MEMBER: Duration = Duration::from_millis(10);
/// A target assignment that takes longer than this to compute counts as slow, and delays the next
/// computation (`ASSIGNMENT_PAUSE_FACTOR`).
pub const QUICK_ASSIGNMENT: Duration = Duration::from_millis(10);
/// After a slow target assignment, the next computation is delayed by the slow computation's
/// duration times this factor.
pub const ASSIGNMENT_PAUSE_FACTOR: u32 = 10;
/// Maximum pause between two assignments of a group.
pub const MAX_ASSIGNMENT_PAUSE: Duration = Duration::from_secs(1);
/// Minimum size of a coordinator's log before it is trimmed, in bytes. A smaller log replays
/// quickly enough.
pub const MIN_LOG_BYTES: usize = 1024 * 1024;

/// Returns the maximum number of groups per coordinator.
pub(crate) const fn max_groups(has_shares: bool) -> usize {
    if has_shares {
        fair::capacity_for(MAX_GROUPS)
    } else {
        MAX_GROUPS
    }
}
