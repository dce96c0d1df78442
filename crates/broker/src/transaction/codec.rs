//! Encodes and decodes the records of `__transaction_state`, and their parts for other brokers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use tidelog_proto::storage::v1 as stored;
use tidelog_transaction::{Debt, IdState, LastEnd, OpenState, Record};
use tidelog_types::{
    ClusterId, Marker, ProducerIdentity, TransactionNumber, TransactionOutcome, TransactionalId, UserName,
};

use crate::coordinator::{actors, partition_sets};

/// Format version written into every value.
const VERSION: u32 = 1;

pub(super) fn encode(record: &Record) -> (Bytes, Option<Bytes>) {
    let value = record
        .state
        .as_deref()
        .map(|state| state_to(state).encode_to_vec().into());
    (Bytes::copy_from_slice(record.id.as_str().as_bytes()), value)
}

/// Decodes a record. The error is a sentence.
pub(super) fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Record, String> {
    let damaged = |what: String| format!("a record of __transaction_state is damaged: {what}");
    let id = str::from_utf8(key).map_err(|error| damaged(error.to_string()))?;
    let id = id
        .parse::<TransactionalId>()
        .map_err(|error| damaged(error.to_string()))?;
    let Some(value) = value else {
        return Ok(Record { id, state: None });
    };
    let value = stored::TransactionalIdValue::decode(value).map_err(|error| damaged(error.to_string()))?;
    if value.version > VERSION {
        return Err(format!(
            "a record of __transaction_state has format version {}, but this broker supports only up to \
             {VERSION}; upgrade this broker",
            value.version
        ));
    }
    let state = Some(Arc::new(state_from(value).map_err(damaged)?));
    Ok(Record { id, state })
}

pub(super) fn state_to(state: &IdState) -> stored::TransactionalIdValue {
    let debt = |debt: &Debt| stored::TransactionDebt {
        marker: Some(marker_to(debt.marker)),
        partitions: Some(partition_sets::encode(&debt.partitions)),
        since_ms: debt.since_ms,
    };
    let open = state.open.as_ref();
    stored::TransactionalIdValue {
        version: VERSION,
        creator: state.creator.as_ref().map(UserName::to_string),
        producer: Some(producer_to(state.producer)),
        last: state.last.map(|last| producer_to(last.producer)),
        last_committed: state.last.is_some_and(|last| last.outcome.is_commit()),
        ended: state.ended.0,
        open: open.map(|open| partition_sets::encode(&open.partitions)),
        open_actor: open.and_then(|open| open.actor.as_deref()).map(actors::encode),
        open_since_ms: open.map_or(0, |open| open.since_ms),
        owed: state.owed.iter().map(debt).collect(),
        timeout_ms: state.timeout.as_millis() as u64,
        used_ms: state.used_ms,
        cluster_id: state
            .cluster
            .map_or_default(|id| Bytes::copy_from_slice(id.as_bytes())),
    }
}

pub(super) fn state_from(value: stored::TransactionalIdValue) -> Result<IdState, String> {
    let debt = |debt: stored::TransactionDebt| {
        Ok(Debt {
            marker: marker_from(debt.marker)?,
            since_ms: debt.since_ms,
            partitions: partition_sets::decode(debt.partitions)?,
        })
    };
    let last = value.last.map(|last| producer_from(Some(last))).transpose()?;
    let open = value
        .open
        .map(|open| partition_sets::decode(Some(open)))
        .transpose()?;
    let actor = actors::decode(value.open_actor)?;
    let creator = value.creator.as_deref().map(str::parse::<UserName>).transpose();
    Ok(IdState {
        creator: creator.map_err(|error| error.to_string())?,
        producer: producer_from(value.producer)?,
        last: last.map(|producer| LastEnd {
            producer,
            outcome: TransactionOutcome::of(value.last_committed),
        }),
        ended: TransactionNumber(value.ended),
        open: open.map(|partitions| OpenState {
            actor,
            since_ms: value.open_since_ms,
            partitions,
        }),
        owed: value.owed.into_iter().map(debt).collect::<Result<_, String>>()?,
        timeout: Duration::from_millis(value.timeout_ms),
        used_ms: value.used_ms,
        cluster: ClusterId::from_slice(&value.cluster_id),
    })
}

pub(super) fn producer_to(producer: ProducerIdentity) -> stored::TransactionProducer {
    stored::TransactionProducer {
        id: producer.id.0,
        epoch: producer.epoch.0.into(),
    }
}

pub(super) fn producer_from(value: Option<stored::TransactionProducer>) -> Result<ProducerIdentity, String> {
    let producer = value.and_then(|value| ProducerIdentity::from_numbers(value.id, value.epoch));
    producer.ok_or_else(|| "the producer is missing or out of range".to_owned())
}

pub(super) fn marker_to(marker: Marker) -> stored::TransactionMarker {
    stored::TransactionMarker {
        producer: Some(producer_to(marker.producer)),
        number: marker.number.0,
        commits: marker.outcome.is_commit(),
    }
}

pub(super) fn marker_from(value: Option<stored::TransactionMarker>) -> Result<Marker, String> {
    let value = value.unwrap_or_default();
    Ok(Marker {
        producer: producer_from(value.producer)?,
        number: TransactionNumber(value.number),
        outcome: TransactionOutcome::of(value.commits),
    })
}

/// Decodes `data` as a value. Whatever decodes must encode to the same record.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn fuzz_target(data: &[u8]) {
    if let Ok(record) = decode(b"id", Some(data)) {
        let (key, value) = encode(&record);
        assert_eq!(decode(&key, value.as_deref()), Ok(record));
    }
}

#[cfg(test)]
mod tests {
    use tidelog_types::{Actor, PartitionIndex, TopicId, TopicIdPartition};

    use super::*;

    const STORED: &str = include_str!("level-4.txt");

    fn record() -> Record {
        let producer = |epoch| ProducerIdentity::from_wire(7, epoch).unwrap();
        let partition = |index| TopicIdPartition {
            topic_id: TopicId::from_slice(&[1; 16]).unwrap(),
            partition: PartitionIndex(index),
        };
        let (outcome, number) = (TransactionOutcome::Commit, TransactionNumber(9));
        let state = IdState {
            creator: None,
            producer: producer(3),
            last: Some(LastEnd {
                producer: producer(2),
                outcome,
            }),
            ended: number,
            open: Some(OpenState {
                actor: None,
                since_ms: 20,
                partitions: [partition(1)].into(),
            }),
            owed: vec![Debt {
                marker: Marker {
                    producer: producer(3),
                    number,
                    outcome,
                },
                since_ms: 10,
                partitions: [partition(2)].into(),
            }],
            timeout: Duration::from_millis(100),
            used_ms: 30,
            cluster: ClusterId::from_slice(&[2; 16]),
        };
        Record {
            id: "billing".parse().unwrap(),
            state: Some(Arc::new(state)),
        }
    }

    #[test]
    fn record_keeps_its_stored_form() {
        let (key, value) = encode(&record());
        assert_eq!(
            (&key[..], hex::encode(value.unwrap())),
            (&b"billing"[..], STORED.trim().to_owned())
        );
        assert_eq!(
            decode(&key, Some(&hex::decode(STORED.trim()).unwrap())),
            Ok(record())
        );
    }

    #[test]
    fn open_transaction_keeps_its_user() {
        let mut record = record();
        let state = Arc::make_mut(record.state.as_mut().unwrap());
        state.open.as_mut().unwrap().actor = Some(Arc::new(Actor {
            user: "ada".parse().unwrap(),
            known_at: 5,
        }));
        let stored = hex::decode(format!("{}62070a036164611005", STORED.trim())).unwrap();
        assert_eq!(encode(&record).1.unwrap(), stored);
        assert_eq!(decode(b"billing", Some(&stored)), Ok(record));
    }

    #[test]
    fn id_keeps_its_creator() {
        let mut record = record();
        Arc::make_mut(record.state.as_mut().unwrap()).creator = "ada".parse().ok();
        let stored = hex::decode(format!("{}6a03616461", STORED.trim())).unwrap();
        assert_eq!(encode(&record).1.unwrap(), stored);
        assert_eq!(decode(b"billing", Some(&stored)), Ok(record));
    }

    #[test]
    fn newer_and_damaged_records_are_refused() {
        assert!(
            decode(b"id", Some(&[8, 2]))
                .unwrap_err()
                .contains("upgrade this broker")
        );
        assert!(decode(b"id", Some(&[8, 1])).unwrap_err().contains("damaged"));
        assert!(decode(b"", None).unwrap_err().contains("damaged"));
        crate::fuzz::mutate::run(&[hex::decode(STORED.trim()).unwrap()], 20_000, fuzz_target);
    }
}
