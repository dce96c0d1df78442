//! Limits shared by several crates. A limit that only one crate uses is defined in that crate.

use std::time::Duration;

/// Highest allowed value of max.message.bytes, in bytes. A batch must fit in a gRPC message with
/// room to spare.
pub const MAX_MAX_MESSAGE_BYTES: u32 = 16 * 1024 * 1024;
/// Maximum size of a gRPC message that a broker accepts from a client or peer, in bytes.
pub const MAX_GRPC_MESSAGE_BYTES: usize = 64 * 1024 * 1024;
/// Time allowed for a call between brokers that may carry the largest batch, which needs over two
/// minutes at 1 Mbit/s. A connection whose peer is silent ends much sooner.
pub const TRANSFER_TIMEOUT: Duration = Duration::from_mins(3);
/// Speed of the slowest link on which a large request still arrives, in bytes a second.
const SLOWEST_LINK: u32 = 16 * 1024;

/// Returns the time that these bytes may take on their way, beyond a request's timeout.
pub fn travel_time(bytes: usize) -> Duration {
    Duration::from_secs(bytes as u64) / SLOWEST_LINK
}

/// Maximum number of partitions in a topic.
pub const MAX_PARTITIONS_PER_TOPIC: u32 = 10_000;
/// Maximum number of partitions in a cluster without logins, and about that of one user.
pub const MAX_PARTITIONS_PER_CLUSTER: u32 = 100_000;
/// Maximum number of topics in a cluster without logins, and about that of one user.
pub const MAX_TOPICS: u32 = 20_000;
/// Maximum number of partitions in one produce or fetch request.
pub const MAX_PARTITIONS_PER_REQUEST: usize = 10_000;
/// Maximum number of records with message ids that one request appends to a partition.
pub const MAX_IDS_PER_BATCH: usize = 10_000;
/// Maximum number of topics in one metadata request.
pub const MAX_TOPICS_PER_REQUEST: usize = 10_000;
/// Maximum size of a fetch response (fetch.max.bytes), in bytes.
pub const MAX_FETCH_BYTES: u32 = 50 * 1024 * 1024;
/// Maximum wait that a fetch may request, in milliseconds.
pub const MAX_FETCH_WAIT_MS: u32 = 30_000;
/// Maximum number of entries in one page of a list.
pub const MAX_PAGE_SIZE: u32 = 1_000;
/// Number of partitions of `__consumer_offsets`. It can never change, because each group's
/// coordinator is derived from it.
pub const CONSUMER_OFFSETS_PARTITIONS: u32 = 16;
/// Number of partitions of `__share_group_state`. Each queue's coordinator is derived from it.
pub const SHARE_GROUP_STATE_PARTITIONS: u32 = 16;
/// Number of partitions of `__transaction_state`. Each id's coordinator is derived from it.
pub const TRANSACTION_STATE_PARTITIONS: u32 = 16;
/// Maximum size of a committed offset's metadata, in bytes. Matches Kafka.
pub const MAX_OFFSET_METADATA_BYTES: usize = 4096;
/// Maximum total size of the metadata in one offset commit, in bytes.
pub const MAX_COMMIT_METADATA_BYTES: usize = 256 * 1024;
/// Memory that users divide at each coordinator of groups or transactions, in bytes. A large
/// memory budget raises it.
pub const COORDINATOR_BYTES: usize = 16 * 1024 * 1024;
/// Time that a queue's worker has to resume a broken stream before its messages are released.
pub const RESUME_WINDOW: Duration = Duration::from_secs(5);
/// Time without a report after which a mirror counts as dead, in milliseconds.
pub const MIRROR_SILENCE_MS: i64 = 30_000;
