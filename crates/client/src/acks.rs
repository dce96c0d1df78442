//! When a record counts as stored.

/// The condition under which the cluster acknowledges a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Acks {
    /// The record is acknowledged when every in-sync replica has it on stable storage. There must
    /// be at least min.insync.replicas in-sync replicas.
    #[default]
    All,
    /// The record is acknowledged when the leader has it on stable storage. It may be lost if the
    /// leader fails.
    Leader,
    /// The record is acknowledged when the leader has received it. It may be lost.
    None,
}
