//! Tests of the consumer's tasks against fake brokers on loopback.

mod assigned;
mod following;
mod group;
mod unreachable;

use super::*;
use crate::fake::within;

/// Returns the offsets of the next `count` records.
async fn offsets(consumer: &mut Consumer, count: usize) -> Vec<u64> {
    let mut offsets = Vec::new();
    for _ in 0..count {
        offsets.push(within(consumer.recv()).await.unwrap().offset);
    }
    offsets
}

/// Waits until `holds` is true for the consumer's partitions.
async fn until(shared: &Shared, mut holds: impl FnMut(&mut slots::Slots) -> bool) {
    within(async {
        while !shared.with_slots(&mut holds) {
            tokio::task::yield_now().await;
        }
    })
    .await;
}
