//! The use of a limit that callers share, as operators see it.

/// One shared limit of one broker. The command line and the HTTP API show it as this JSON.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct LimitUse {
    /// The name in `docs/reference/shared-limits.md`. It ends with `_bytes` if the amounts are
    /// bytes.
    pub name: String,
    /// The most that all callers may hold.
    pub capacity: u64,
    /// The amount that they hold now.
    pub used: u64,
    /// Times that a caller found no room, since the broker's start.
    pub shortages: u64,
    /// A few holders, the largest first.
    pub holders: Vec<LimitHolder>,
}

/// A caller's part of a shared limit.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct LimitHolder {
    /// The label in the metrics, such as `user:ada`, or `hidden`.
    pub name: String,
    /// Its amount, in the unit of the limit.
    pub held: u64,
}
