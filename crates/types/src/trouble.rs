//! Problems of a broker that is ready.

use crate::advice::Explanation;

/// A problem of a broker that is ready. Most kinds make it refuse some requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Trouble {
    /// The kind, for programs.
    pub kind: TroubleKind,
    /// The description, for operators.
    pub message: Explanation,
}

/// The cause of a [`Trouble`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TroubleKind {
    /// Free space or inodes are below the reserve.
    DiskFull,
    /// Reads have found damage in a log.
    DamagedData,
    /// The memory for message ids is used up.
    MessageIdsFull,
    /// The keys of an identity provider cannot be fetched.
    SignOnFails,
    /// The settings of an identity provider let in too much. This is only a warning.
    SignOnUnsafe,
    /// A queue has lately dropped records, and no user asked for that. This is only a warning.
    RecordsLost,
    /// A user's topics have reached its quota of stored bytes. This is only a warning.
    QuotaReached,
    /// The broker knows no time on which most brokers agree.
    NoClusterTime,
    /// The broker's clock is out of step with the others. This is only a warning.
    ClockWrong,
    /// A mirror is silent, or reports a problem. This is only a warning.
    MirrorBehind,
    /// The broker has certificates, but also serves clients without a login. This is only a
    /// warning.
    LoginOptional,
    /// A deleted topic that can be restored has lost a replica. This is only a warning.
    DeletedTopicAtRisk,
    /// A topic refuses new idempotent producers. This is only a warning.
    ProducersFull,
    /// Retention has deleted nothing since a recovery. This is only a warning.
    RetentionRests,
    /// A cause that only a newer version knows.
    Unknown,
}
