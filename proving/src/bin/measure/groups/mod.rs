//! Measures the cost and reaction time of consumer groups.
//!
//! - [`rebalance`]: time from a join to the new owner's first record, and the effect on other
//!   members
//! - [`scale`]: ten thousand members on one broker
//! - [`loading`]: time until a coordinator with millions of commits in its log serves again
//! - [`snapshots`]: commit latency while a coordinator trims its log
//! - [`storm`]: time until 100 librdkafka members settle after their coordinator was killed
//!   repeatedly

pub(crate) mod loading;
pub(crate) mod rebalance;
pub(crate) mod scale;
pub(crate) mod snapshots;
pub(crate) mod storm;
