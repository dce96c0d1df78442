//! Tests of the producer over real streams, against scripted brokers.

mod batching;
mod following;
mod keyless;
mod lifecycle;
mod retrying;
mod splitting;

use std::time::Duration;

use tidelog_types::ErrorCode;

use super::*;
use crate::error::ErrorKind;
use crate::fake::{FakeCluster, Reply, TOPIC};
use crate::record::Record;

const LONG: Duration = Duration::from_mins(1);

/// Returns a keyless record for partition 0.
fn record(value: impl ToString) -> Record {
    Record::to(TOPIC).partition(0).value(value.to_string())
}

/// Puts each record into its own batch.
fn one_by_one(usual: ProducerBuilder) -> ProducerBuilder {
    usual.batch_size(0)
}
