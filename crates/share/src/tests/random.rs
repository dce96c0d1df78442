//! Random schedules against a model that keeps each record by itself.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proptest::prelude::*;
use tidelog_cluster::queue::QueueSettings;

use super::rig::{LOCK, Receipts, Rig};
use super::{REJECT, RELEASE};
use crate::command::Outcome;
use crate::{Grant, Limits};

/// One record's state, as its workers know it.
#[derive(Default)]
struct Expectation {
    deliveries: u32,
    holder: Option<Grant>,
    not_before: Duration,
    is_accepted: bool,
    is_rejected: bool,
}

struct Model {
    rig: Rig,
    records: BTreeMap<u64, Expectation>,
    receipts: Vec<(Receipts, u64)>,
}

impl Model {
    fn receive(&mut self, session: u64, max_records: u32) -> Receipts {
        let (got, now) = (self.rig.receive(session, max_records), self.rig.now.monotonic);
        for (offset, delivery) in got.records() {
            let known = self.records.entry(offset).or_default();
            assert!(!known.is_accepted && !known.is_rejected, "Q2: {offset}");
            assert!(known.not_before <= now, "Q3, Q6: {offset}");
            assert_eq!(delivery, known.deliveries + 1, "Q4: {offset}");
            (known.deliveries, known.holder, known.not_before) = (delivery, Some(got.grant), now + LOCK);
            self.receipts.push((got.clone(), offset));
        }
        got
    }

    fn acknowledge(&mut self, (got, offset): &(Receipts, u64), outcome: Outcome) {
        let (is_done, now) = (
            self.rig.ack(got, *offset, outcome.clone()),
            self.rig.now.monotonic,
        );
        let known = self.records.get_mut(offset).unwrap();
        // The model goes on as if a stale receipt had changed nothing (Q5).
        if known.holder != Some(got.grant) {
            return;
        }
        assert!(is_done, "W2: {offset}");
        (known.holder, known.not_before) = (None, now);
        match outcome {
            Outcome::Accept => known.is_accepted = true,
            Outcome::Reject { .. } => known.is_rejected = true,
            Outcome::Release { delay, .. } => known.not_before += delay.unwrap_or_default(),
            Outcome::Renew { .. } => (known.holder, known.not_before) = (Some(got.grant), now + LOCK),
            _ => known.deliveries -= 1,
        }
    }

    fn step(&mut self, kind: u8, number: u32) {
        let later = Outcome::Release {
            delay: Some(LOCK * 2),
            reason: Some("busy".into()),
        };
        let outcomes = [
            Outcome::Accept,
            RELEASE,
            later,
            REJECT,
            Outcome::Renew { lock: None },
            Outcome::Unused,
        ];
        match kind {
            0 => self.rig.publish((number % 8).into()),
            1 => self.rig.pass(Duration::from_secs((number % 20).into())),
            // Each clock is at most a minute from the true time.
            2 => {
                let true_ms = 1_800_000_000_000 + self.rig.now.monotonic.as_millis() as i64;
                self.rig
                    .fail_over(true_ms - self.rig.now.wall_ms + i64::from(number % 118_000) - 59_000);
            }
            3..6 => drop(self.receive((number % 3).into(), 1 + number % 5)),
            _ => {
                let recent = self.receipts.iter().rev().nth(number as usize % 12).cloned();
                if let Some(receipt) = recent {
                    self.acknowledge(&receipt, outcomes[usize::from(kind) % outcomes.len()].clone());
                }
            }
        }
    }
}

proptest! {
    #[test]
    fn random_schedules_keep_the_invariants(steps in prop::collection::vec((0..13_u8, any::<u32>()), 0..150)) {
        let limits = Limits { lookahead_records: 8, finished_entries: 3, min_log_bytes: 2000, ..Limits::default() };
        let settings = QueueSettings { delivery_limit: None, ..QueueSettings::default() };
        let rig = Rig::with_limits(settings, limits, 5);
        let mut model = Model { rig, records: BTreeMap::new(), receipts: Vec::new() };
        for (kind, number) in steps {
            model.step(kind, number);
        }
        model.rig.pass(LOCK * 2);
        let published = model.rig.leader.high_watermark.0;
        for _ in 0..published {
            let got = model.receive(9, 3);
            let offsets = got.records();
            for (offset, _) in &offsets {
                model.acknowledge(&(got.clone(), *offset), Outcome::Accept);
            }
            if offsets.is_empty() {
                break;
            }
        }
        let ended = model.records.iter().filter(|(_, known)| known.is_accepted || known.is_rejected);
        let ended: BTreeSet<u64> = ended.map(|(offset, _)| *offset).collect();
        prop_assert_eq!(ended, (0..published).collect::<BTreeSet<_>>(), "Q1");
        let dead = model.records.values().filter(|known| known.is_rejected).count() as u64;
        prop_assert_eq!(model.rig.counts(), [0, 0, 0, dead], "Q11");
    }
}
