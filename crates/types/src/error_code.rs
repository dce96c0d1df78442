//! Kafka's error codes by name and number, plus the codes that are specific to Tidelog.

use std::fmt;

use thiserror::Error;

use crate::advice::{Explanation, HasAdvice};
use crate::space::Space;
use crate::{BrokerId, InvalidTransactionalId, LeaderEpoch, Offset};

macro_rules! error_codes {
    ($($(#[$doc:meta])* $variant:ident = $number:literal, $name:literal, $retriable:literal;)*) => {
        /// Error code for a partition, group or topic, with Kafka's number. Codes may only be
        /// added.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[repr(i32)]
        pub enum ErrorCode {
            $($(#[$doc])* $variant = $number,)*
        }

        impl ErrorCode {
            /// All error codes.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// Returns the code with this number, if Tidelog uses it.
            pub const fn from_number(number: i32) -> Option<Self> {
                match number {
                    $($number => Some(Self::$variant),)*
                    _ => None,
                }
            }

            /// Returns Kafka's upper-case name of the code.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// Whether the same request may succeed later, perhaps at another broker.
            pub const fn is_retriable(self) -> bool {
                match self {
                    $(Self::$variant => $retriable,)*
                }
            }
        }
    };
}

error_codes! {
    /// The broker hit an internal error. The details are in its log.
    UnknownServerError = -1, "UNKNOWN_SERVER_ERROR", false;
    /// The offset lies before the log start or past the log end.
    OffsetOutOfRange = 1, "OFFSET_OUT_OF_RANGE", false;
    /// A batch whose checksum, magic or counts are wrong.
    CorruptMessage = 2, "CORRUPT_MESSAGE", false;
    /// The topic or partition is unknown to this broker.
    UnknownTopicOrPartition = 3, "UNKNOWN_TOPIC_OR_PARTITION", true;
    /// The partition has no leader at this moment.
    LeaderNotAvailable = 5, "LEADER_NOT_AVAILABLE", true;
    /// This broker does not lead the partition.
    NotLeaderOrFollower = 6, "NOT_LEADER_OR_FOLLOWER", true;
    /// The request timed out. A produced batch may or may not have been written.
    RequestTimedOut = 7, "REQUEST_TIMED_OUT", true;
    /// A batch larger than the topic's max.message.bytes.
    MessageTooLarge = 10, "MESSAGE_TOO_LARGE", false;
    /// A committed offset's metadata longer than 4096 bytes.
    OffsetMetadataTooLarge = 12, "OFFSET_METADATA_TOO_LARGE", false;
    /// The coordinator is still reading its state.
    CoordinatorLoadInProgress = 14, "COORDINATOR_LOAD_IN_PROGRESS", true;
    /// The group has no serving coordinator at this moment.
    CoordinatorNotAvailable = 15, "COORDINATOR_NOT_AVAILABLE", true;
    /// This broker does not coordinate the group.
    NotCoordinator = 16, "NOT_COORDINATOR", true;
    /// The topic's name is not allowed, or the topic is internal.
    InvalidTopicException = 17, "INVALID_TOPIC_EXCEPTION", false;
    /// Fewer in-sync replicas than min.insync.replicas; nothing was appended.
    NotEnoughReplicas = 19, "NOT_ENOUGH_REPLICAS", true;
    /// The ISR fell below min.insync.replicas after the append. The batch may or may not stay in
    /// the log.
    NotEnoughReplicasAfterAppend = 20, "NOT_ENOUGH_REPLICAS_AFTER_APPEND", true;
    /// The acks setting is not none, leader or all.
    InvalidRequiredAcks = 21, "INVALID_REQUIRED_ACKS", false;
    /// The member's generation is not the group's current one.
    IllegalGeneration = 22, "ILLEGAL_GENERATION", false;
    /// The members of a group have no protocol in common.
    InconsistentGroupProtocol = 23, "INCONSISTENT_GROUP_PROTOCOL", false;
    /// The group id is invalid.
    InvalidGroupId = 24, "INVALID_GROUP_ID", false;
    /// The coordinator does not know this member.
    UnknownMemberId = 25, "UNKNOWN_MEMBER_ID", false;
    /// The session timeout is outside the range that the broker allows.
    InvalidSessionTimeout = 26, "INVALID_SESSION_TIMEOUT", false;
    /// The group is rebalancing because members joined or left. Every member must rejoin.
    RebalanceInProgress = 27, "REBALANCE_IN_PROGRESS", false;
    /// The caller lacks a right on the topic.
    TopicAuthorizationFailed = 29, "TOPIC_AUTHORIZATION_FAILED", false;
    /// The caller lacks a right on the group.
    GroupAuthorizationFailed = 30, "GROUP_AUTHORIZATION_FAILED", false;
    /// The caller lacks a right on the cluster.
    ClusterAuthorizationFailed = 31, "CLUSTER_AUTHORIZATION_FAILED", false;
    /// The SASL mechanism is unknown, or not allowed on this connection.
    UnsupportedSaslMechanism = 33, "UNSUPPORTED_SASL_MECHANISM", false;
    /// A SASL request arrived out of order.
    IllegalSaslState = 34, "ILLEGAL_SASL_STATE", false;
    /// The request needs a version that not all brokers of the cluster run.
    UnsupportedVersion = 35, "UNSUPPORTED_VERSION", false;
    /// The topic already exists.
    TopicAlreadyExists = 36, "TOPIC_ALREADY_EXISTS", false;
    /// A partition count that is not allowed.
    InvalidPartitions = 37, "INVALID_PARTITIONS", false;
    /// The cluster cannot provide this replication factor.
    InvalidReplicationFactor = 38, "INVALID_REPLICATION_FACTOR", false;
    /// A replica assignment chosen by the client is refused.
    InvalidReplicaAssignment = 39, "INVALID_REPLICA_ASSIGNMENT", false;
    /// A config that does not exist, is not honoured yet, or has a bad value.
    InvalidConfig = 40, "INVALID_CONFIG", false;
    /// This broker is not the metadata leader.
    NotController = 41, "NOT_CONTROLLER", true;
    /// A request that contradicts itself.
    InvalidRequest = 42, "INVALID_REQUEST", false;
    /// The topic's policy forbids the request.
    PolicyViolation = 44, "POLICY_VIOLATION", false;
    /// A gap in a producer's sequence.
    OutOfOrderSequenceNumber = 45, "OUT_OF_ORDER_SEQUENCE_NUMBER", false;
    /// The batch is a duplicate, but is too old for the broker to know its offset.
    DuplicateSequenceNumber = 46, "DUPLICATE_SEQUENCE_NUMBER", false;
    /// A newer instance of the producer exists.
    InvalidProducerEpoch = 47, "INVALID_PRODUCER_EPOCH", false;
    /// The request does not fit the state of the producer's transaction.
    InvalidTxnState = 48, "INVALID_TXN_STATE", false;
    /// The transactional id is unknown, or belongs to another producer id.
    InvalidProducerIdMapping = 49, "INVALID_PRODUCER_ID_MAPPING", false;
    /// The transaction timeout is outside the range that the broker allows.
    InvalidTransactionTimeout = 50, "INVALID_TRANSACTION_TIMEOUT", false;
    /// The id's previous transaction is still ending.
    ConcurrentTransactions = 51, "CONCURRENT_TRANSACTIONS", true;
    /// The caller lacks a right on the transactional id.
    TransactionalIdAuthorizationFailed = 53, "TRANSACTIONAL_ID_AUTHORIZATION_FAILED", false;
    /// Another partition of the request was refused, so nothing was done.
    OperationNotAttempted = 55, "OPERATION_NOT_ATTEMPTED", false;
    /// The broker's storage failed. Kafka calls it KAFKA_STORAGE_ERROR.
    StorageError = 56, "STORAGE_ERROR", true;
    /// The caller's credentials are missing, wrong or no longer valid.
    SaslAuthenticationFailed = 58, "SASL_AUTHENTICATION_FAILED", false;
    /// The partition has no state for this producer, and the batch does not start at sequence 0.
    UnknownProducerId = 59, "UNKNOWN_PRODUCER_ID", false;
    /// An earlier move of the partition is not cleaned up yet.
    ReassignmentInProgress = 60, "REASSIGNMENT_IN_PROGRESS", true;
    /// The group still has members.
    NonEmptyGroup = 68, "NON_EMPTY_GROUP", false;
    /// No such group.
    GroupIdNotFound = 69, "GROUP_ID_NOT_FOUND", false;
    /// The connection has no fetch session with this id. The next fetch must list all partitions.
    FetchSessionIdNotFound = 70, "FETCH_SESSION_ID_NOT_FOUND", true;
    /// A fetch does not follow the last one of its session.
    InvalidFetchSessionEpoch = 71, "INVALID_FETCH_SESSION_EPOCH", true;
    /// The partition leader has no listener with the name that the client connected through.
    ListenerNotFound = 72, "LISTENER_NOT_FOUND", true;
    /// The request's leader epoch is older than the broker's.
    FencedLeaderEpoch = 74, "FENCED_LEADER_EPOCH", true;
    /// The request's leader epoch is newer than the broker's.
    UnknownLeaderEpoch = 75, "UNKNOWN_LEADER_EPOCH", true;
    /// The compression codec is not supported by the client's request version.
    UnsupportedCompressionType = 76, "UNSUPPORTED_COMPRESSION_TYPE", false;
    /// The broker has registered again and has a newer epoch.
    StaleBrokerEpoch = 77, "STALE_BROKER_EPOCH", false;
    /// The leader cannot report the latest offset yet.
    OffsetNotAvailable = 78, "OFFSET_NOT_AVAILABLE", true;
    /// The member must rejoin with the id that it was assigned.
    MemberIdRequired = 79, "MEMBER_ID_REQUIRED", false;
    /// The group is full.
    GroupMaxSizeReached = 81, "GROUP_MAX_SIZE_REACHED", false;
    /// Another member took over this instance id.
    FencedInstanceId = 82, "FENCED_INSTANCE_ID", false;
    /// The partition has no move to cancel.
    NoReassignmentInProgress = 85, "NO_REASSIGNMENT_IN_PROGRESS", false;
    /// Members of the group are subscribed to the topic.
    GroupSubscribedToTopic = 86, "GROUP_SUBSCRIBED_TO_TOPIC", false;
    /// The topic does not accept one of the records.
    InvalidRecord = 87, "INVALID_RECORD", false;
    /// An open transaction may still change the committed offset.
    UnstableOffsetCommit = 88, "UNSTABLE_OFFSET_COMMIT", true;
    /// The broker remembers as many message ids as it can. Nothing was appended.
    ThrottlingQuotaExceeded = 89, "THROTTLING_QUOTA_EXCEEDED", true;
    /// A newer instance has taken over the transactional id.
    ProducerFenced = 90, "PRODUCER_FENCED", false;
    /// The user or credential does not exist.
    ResourceNotFound = 91, "RESOURCE_NOT_FOUND", false;
    /// The request names the same user or credential twice, or the user exists already.
    DuplicateResource = 92, "DUPLICATE_RESOURCE", false;
    /// The user name or credential is outside the limits.
    UnacceptableCredential = 93, "UNACCEPTABLE_CREDENTIAL", false;
    /// The compare-and-set of an ISR change failed, because the partition's registration has
    /// changed.
    InvalidUpdateVersion = 95, "INVALID_UPDATE_VERSION", false;
    /// No topic with this id.
    UnknownTopicId = 100, "UNKNOWN_TOPIC_ID", true;
    /// The cluster has no such broker, or has removed it.
    BrokerIdNotRegistered = 102, "BROKER_ID_NOT_REGISTERED", false;
    /// No such transactional id.
    TransactionalIdNotFound = 105, "TRANSACTIONAL_ID_NOT_FOUND", false;
    /// The replica may not join the ISR: its broker is fenced, unregistered, or has a different
    /// broker epoch.
    IneligibleReplica = 107, "INELIGIBLE_REPLICA", false;
    /// The member was fenced by its group's coordinator and must join again.
    FencedMemberEpoch = 110, "FENCED_MEMBER_EPOCH", false;
    /// The instance id is held by a member that is still in the group.
    UnreleasedInstanceId = 111, "UNRELEASED_INSTANCE_ID", false;
    /// No such assignor.
    UnsupportedAssignor = 112, "UNSUPPORTED_ASSIGNOR", false;
    /// The member epoch is outdated. Retry with the new epoch.
    StaleMemberEpoch = 113, "STALE_MEMBER_EPOCH", true;
    /// The transaction cannot commit. Abort it, and begin another.
    TransactionAbortable = 120, "TRANSACTION_ABORTABLE", false;
    /// A queue's record is not in the state that the receipt needs.
    InvalidRecordState = 121, "INVALID_RECORD_STATE", false;
    /// The broker does not have this share session. Open a new one.
    ShareSessionNotFound = 122, "SHARE_SESSION_NOT_FOUND", true;
    /// The request's epoch is not the next one of its share session. Open a new session.
    InvalidShareSessionEpoch = 123, "INVALID_SHARE_SESSION_EPOCH", true;
    /// A subscription's regular expression does not compile.
    InvalidRegularExpression = 128, "INVALID_REGULAR_EXPRESSION", false;
    /// The broker cannot open a further share session now.
    ShareSessionLimitReached = 133, "SHARE_SESSION_LIMIT_REACHED", true;
    /// The broker's free disk space has fallen to its configured reserve. This code is specific to
    /// Tidelog.
    DiskFull = 1001, "DISK_FULL", true;
    /// The log does not end at the expected offset, so nothing was appended. This code is specific
    /// to Tidelog.
    OffsetMismatch = 1002, "OFFSET_MISMATCH", false;
    /// The registry has no such subject.
    UnknownSubject = 1003, "UNKNOWN_SUBJECT", false;
    /// The subject has no such version.
    UnknownSchemaVersion = 1004, "UNKNOWN_SCHEMA_VERSION", false;
    /// The registry or the subject has no such schema.
    UnknownSchema = 1005, "UNKNOWN_SCHEMA", false;
    /// The schema does not parse, or a reference does not resolve.
    InvalidSchema = 1006, "INVALID_SCHEMA", false;
    /// The schema does not meet its subject's compatibility level.
    IncompatibleSchema = 1007, "INCOMPATIBLE_SCHEMA", false;
    /// Another schema refers to the version that was to be deleted.
    SchemaReferenced = 1008, "SCHEMA_REFERENCED", false;
    /// The mode forbids the change, or an imported id or version is taken.
    SchemaChangeForbidden = 1009, "SCHEMA_CHANGE_FORBIDDEN", false;
    /// The subject or version is soft-deleted already.
    SchemaDeleted = 1010, "SCHEMA_DELETED", false;
    /// The subject or version must be soft-deleted before it is deleted permanently.
    SchemaNotDeleted = 1011, "SCHEMA_NOT_DELETED", false;
}

impl ErrorCode {
    /// Returns Kafka's number of the code. Numbers from 1000 on are specific to Tidelog.
    pub const fn number(self) -> i32 {
        self as i32
    }

    /// True if the error means that the client's cluster metadata is stale.
    pub const fn needs_metadata(self) -> bool {
        matches!(
            self,
            Self::UnknownTopicOrPartition
                | Self::LeaderNotAvailable
                | Self::NotLeaderOrFollower
                | Self::NotCoordinator
                | Self::CoordinatorNotAvailable
                | Self::FencedLeaderEpoch
                | Self::UnknownTopicId
                | Self::NotController
        )
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// An error response: a code for programs, a message for people, and a leader hint if the request
/// went to the wrong broker.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{code}: {message}")]
pub struct Refusal {
    /// The code, for programs.
    pub code: ErrorCode,
    /// A description of what happened, what it affects, and what to do.
    pub message: String,
    /// The advice with which `message` ends. Empty if none is set apart.
    pub advice: Box<str>,
    /// True if `message` warns that the request may have taken effect.
    pub is_outcome_unknown: bool,
    /// The leader or coordinator and its epoch, as far as the responding broker knows.
    pub leader: Option<(BrokerId, LeaderEpoch)>,
    /// Indices of a batch's invalid records, if removing those records would make the batch
    /// acceptable.
    pub records: Vec<u32>,
    /// The log's end, with OFFSET_MISMATCH.
    pub end_offset: Option<Offset>,
    /// The space that a metadata command lacked. Clients do not receive it.
    pub shortage: Option<Space>,
}

impl From<InvalidTransactionalId> for Refusal {
    fn from(invalid: InvalidTransactionalId) -> Self {
        Self::new(ErrorCode::InvalidRequest, invalid.to_string())
    }
}

impl HasAdvice for Refusal {
    fn advice(&self) -> &str {
        &self.advice
    }
}

impl Refusal {
    /// Creates a refusal without a leader hint.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            advice: Box::default(),
            is_outcome_unknown: false,
            leader: None,
            records: Vec::new(),
            end_offset: None,
            shortage: None,
        }
    }

    /// Creates a refusal from a message with its advice.
    pub fn explained(code: ErrorCode, message: Explanation) -> Self {
        let advice = message.advice().into();
        Self {
            advice,
            ..Self::new(code, message)
        }
    }

    /// Returns the message with its advice.
    pub fn explanation(&self) -> Explanation {
        Explanation::from_whole(self.message.clone(), &self.advice)
    }

    /// Ends the message with `advice`, in place of any earlier advice.
    #[must_use]
    pub fn with_advice(mut self, advice: impl Into<Box<str>>) -> Self {
        let message = Explanation::from_whole(self.message, &self.advice);
        self.advice = advice.into();
        self.message = message.with_advice(&self.advice).into();
        self
    }

    /// Returns this refusal as the cause of a retriable one, with `what` before the message. The
    /// advice is to retry, unless there is other advice.
    #[must_use]
    pub fn as_cause_of(&self, code: ErrorCode, what: &str) -> Self {
        Self {
            is_outcome_unknown: self.is_outcome_unknown,
            ..Self::explained(code, self.explanation().context(what).or_advice("retry"))
        }
    }

    /// Returns the same message under another code, without the hints that belong to this one.
    #[must_use]
    pub fn with_code(&self, code: ErrorCode) -> Self {
        Self {
            is_outcome_unknown: self.is_outcome_unknown,
            ..Self::explained(code, self.explanation())
        }
    }

    /// Puts `what` and a colon before the message.
    #[must_use]
    pub fn context(mut self, what: impl fmt::Display) -> Self {
        self.message = format!("{what}: {}", self.message);
        self
    }

    /// Records that the message warns of an unknown outcome.
    #[must_use]
    pub fn with_unknown_outcome(mut self) -> Self {
        self.is_outcome_unknown = true;
        self
    }

    /// Sets the broker to contact instead.
    #[must_use]
    pub fn with_leader(mut self, leader: Option<(BrokerId, LeaderEpoch)>) -> Self {
        self.leader = leader;
        self
    }

    /// Sets the indices of the invalid records.
    #[must_use]
    pub fn with_records(mut self, records: Vec<u32>) -> Self {
        self.records = records;
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_round_trip_and_have_unique_names() {
        let mut names = std::collections::HashSet::new();
        for code in ErrorCode::ALL {
            assert_eq!(ErrorCode::from_number(code.number()), Some(*code));
            assert!(names.insert(code.name()), "{code} is named twice");
        }
        assert_eq!(ErrorCode::from_number(0), None);
    }

    #[test]
    fn refusal_keeps_its_values_when_passed_on() {
        let cause = Refusal::new(ErrorCode::RequestTimedOut, "group a; b is slow");
        let cause = cause.with_advice("wait").with_unknown_outcome();
        let refusal = cause.with_code(ErrorCode::NotCoordinator).context("commit");
        assert!(refusal.is_outcome_unknown);
        assert_eq!(
            refusal.with_advice("retry").message,
            "commit: group a; b is slow; retry"
        );
    }
}
