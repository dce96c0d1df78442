//! T6: all markers of one producer id and number have the same outcome, also those that are later
//! truncated.

use tidelog_types::{BatchKind, ProducerId, TransactionNumber, TransactionOutcome};

use super::{Check, Moment, Verdict};
use crate::event::EventKind;
use crate::hash::Map;
use crate::world::World;

#[derive(Default)]
pub(super) struct OneOutcome {
    outcomes: Map<(ProducerId, TransactionNumber), TransactionOutcome>,
}

impl Check for OneOutcome {
    fn before(&mut self, moment: &Moment<'_>, _: &World) -> Verdict {
        let EventKind::Appended { partition, entry, .. } = moment.kind else {
            return Ok(());
        };
        let BatchKind::Marker(marker) = entry.kind else {
            return Ok(());
        };
        let (producer, number) = (marker.producer.id, marker.number);
        let first = *self.outcomes.entry((producer, number)).or_insert(marker.outcome);
        if first == marker.outcome {
            return Ok(());
        }
        Err(format!(
            "transaction {} of producer {producer} ends by {} in {partition}, and ended by {first} before",
            number.0, marker.outcome
        ))
    }
}
