//! Describes the cluster and its brokers.

pub mod about;
