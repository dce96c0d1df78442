//! The idle partitions that a broker keeps in a stream's fetch session.
//!
//! The fetch that names a partition counts as in flight until a response of the session has its
//! records or an error. The broker forgets the partition at the same moment.

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::plan::LeaderOf;
use super::slots::{SlotId, Slots, VerifiedFetch};
use crate::error::Error;

#[derive(Debug, Default)]
pub(super) struct KeptSlots {
    /// Each has the id of the fetch that named it.
    named_by: BTreeMap<SlotId, u64>,
    last_fetch: u64,
}

impl KeptSlots {
    pub(super) fn add(&mut self, fetch_id: u64, slots: Vec<SlotId>) {
        self.last_fetch = fetch_id;
        self.named_by
            .extend(slots.into_iter().map(|slot| (slot, fetch_id)));
    }

    /// Returns the id of the session's latest fetch, unless no partition is left in it.
    pub(super) fn last_fetch(&self) -> Option<u64> {
        (!self.named_by.is_empty()).then_some(self.last_fetch)
    }

    /// Returns the fetch that named a slot, unless that came after the fetch `response_id`.
    pub(super) fn naming_fetch(&self, slot: SlotId, response_id: u64) -> Option<u64> {
        self.named_by
            .get(&slot)
            .copied()
            .filter(|named| *named <= response_id)
    }

    /// Takes one partition's result. It stays idle, unless it has a backlog or the session
    /// `is_crowded`.
    pub(super) fn fetched(
        &mut self,
        slots: &mut Slots,
        (id, fetch_id): (SlotId, u64),
        fetched: VerifiedFetch,
        is_crowded: bool,
    ) {
        let has_records = !fetched.batches.is_empty() || fetched.damaged.is_some();
        let is_taken = slots.fetched(id, fetch_id, fetched);
        if has_records || !is_taken {
            self.remove(id);
        }
        match slots.by_id.get_mut(&id).filter(|_| is_taken) {
            Some(slot) if !has_records => slot.in_flight = Some(fetch_id),
            Some(slot) if !is_crowded && slot.high_watermark <= Some(slot.fetch_offset) => slot.missed(true),
            _ => {}
        }
    }

    pub(super) fn remove(&mut self, slot: SlotId) {
        self.named_by.remove(&slot);
    }

    /// Forgets the slots that were revoked or have sought another offset.
    pub(super) fn prune(&mut self, slots: &Slots) {
        self.named_by.retain(|id, named| {
            slots
                .by_id
                .get(id)
                .is_some_and(|slot| slot.in_flight == Some(*named))
        });
    }

    pub(super) fn abandon_moved(&mut self, slots: &mut Slots, address: &str, leader_of: LeaderOf<'_>) {
        self.named_by
            .retain(|id, named| !slots.abandon_moved(*named, &[*id], address, leader_of));
    }

    /// Lets all slots be fetched again, after a backoff if there is an error.
    pub(super) fn release(&mut self, slots: &mut Slots, error: Option<&Error>) {
        for (id, named) in std::mem::take(&mut self.named_by) {
            match error {
                Some(error) => slots.refused(id, named, error.clone(), Instant::now(), false),
                None => slots.release_fetch(id, named, false),
            }
        }
    }
}
