//! Builds the events of transactions. There is one owner, and one producer.

use std::ops::Range;
use std::sync::Arc;

use tidelog_types::{BatchKind, Marker, ProducerIdentity, TransactionNumber};

pub(crate) use super::{appends, broker, history, leads, p0, then};
use super::{entry, produced, values};
pub(crate) use crate::event::TransactionEvent;
use crate::event::{Entry, EventKind, Owner, TransactionId, Value};
pub(crate) use tidelog_types::TransactionOutcome::{self, Abort, Commit};

pub(crate) fn event(event: TransactionEvent) -> EventKind {
    EventKind::Transaction(Box::new(event))
}

pub(crate) fn instance(instance: u64) -> EventKind {
    event(TransactionEvent::InstanceBegan {
        owner: Owner(0),
        instance,
    })
}

/// Instance 1 begins a transaction, whose values are ten times its id and the next number.
pub(crate) fn begins(id: u64, inputs: Range<u64>) -> EventKind {
    event(TransactionEvent::Began {
        transaction: TransactionId(id),
        owner: Owner(0),
        instance: 1,
        inputs,
        lasting: values(&[10 * id, 10 * id + 1]),
        others: Vec::new(),
    })
}

pub(crate) fn asks(id: u64) -> EventKind {
    event(TransactionEvent::CommitBegan(TransactionId(id)))
}

pub(crate) fn ends(id: u64, outcome: TransactionOutcome) -> EventKind {
    event(TransactionEvent::Ended(TransactionId(id), outcome))
}

pub(crate) fn reads(numbers: &[u64]) -> EventKind {
    event(TransactionEvent::Read(values(numbers)))
}

pub(crate) fn settles(numbers: &[u64], position: u64) -> EventKind {
    event(TransactionEvent::Settled {
        unfinished: Vec::new(),
        values: values(numbers),
        positions: vec![(Owner(0), position)],
    })
}

pub(crate) fn producer() -> ProducerIdentity {
    produced(0, 0, &[0], 0)
        .producer
        .expect("it has a stamp")
        .identity()
}

/// Broker 1 leads, with one batch of an open transaction at offset 0.
pub(crate) fn open_log() -> Vec<EventKind> {
    let batch = Entry {
        kind: BatchKind::Transactional,
        ..(*produced(0, 0, &[10], 0)).clone()
    };
    vec![instance(1), leads(1, 1, 0), appends(1, Arc::new(batch))]
}

pub(crate) fn marks(offset: u64, number: u64, outcome: TransactionOutcome) -> EventKind {
    let marker = Marker {
        producer: producer(),
        number: TransactionNumber(number),
        outcome,
    };
    appends(
        1,
        Arc::new(Entry {
            kind: BatchKind::Marker(marker),
            ..(*entry(offset, 0, &[Value::GONE.0])).clone()
        }),
    )
}
