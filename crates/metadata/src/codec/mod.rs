//! Conversions between domain types and the protobuf messages that are stored on disk and sent
//! between brokers. There is one file per message family.
//!
//! Every value on disk is a [`pb::Versioned`], so that data written by a later version is
//! recognised and refused.

pub(crate) mod archives;
mod arguments;
mod bucket;
pub(crate) mod command;
mod lineage;
mod mirror;
mod moves;
pub(crate) mod outcome;
mod queue;
pub(crate) mod raft;
pub(crate) mod record;
pub(crate) mod routing;
pub(crate) mod rpc;
mod schemas;
pub(crate) mod security;
pub(crate) mod sickness;
mod topic;

#[cfg(test)]
mod tests;

use prost::Message;
use thiserror::Error;
use tidelog_cluster::level::{FOURTH, FeatureLevel};
use tidelog_proto::storage::v1 as pb;
use tidelog_proto::storage::v1::cluster_record::Record;
use tidelog_types::BrokerId;

/// Format version of most values.
const VERSION: u32 = 1;
const NEWEST_VERSION: u32 = version_at(FeatureLevel::NEWEST.0);

/// Returns the format version of the feature level record. It rises with each level from 4 on, so
/// that an older Tidelog version refuses data with records that it may not know.
const fn version_at(level: u32) -> u32 {
    if level < FOURTH.0 { 2 } else { level - 1 }
}

/// Error for bytes that cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum DecodeError {
    #[error("damaged metadata value: {0}")]
    Damaged(#[from] prost::DecodeError),
    /// The value was written by a newer Tidelog version.
    #[error(
        "metadata value has format version {0}, but this build supports only up to {NEWEST_VERSION}; start \
         the newer version of Tidelog"
    )]
    Version(u32),
    /// Valid protobuf, but a field is missing or out of range.
    #[error("a metadata value is damaged: cannot decode the {0}")]
    Field(&'static str),
}

/// The payload of a stored value.
pub(crate) use tidelog_proto::storage::v1::versioned::Value;

/// Encodes a value with its format version.
pub(crate) fn encode(value: Value) -> Vec<u8> {
    let version = match &value {
        Value::Record(pb::ClusterRecord {
            record: Some(Record::FeatureLevel(level)),
        }) => version_at(*level),
        _ => VERSION,
    };
    pb::Versioned {
        version,
        value: Some(value),
    }
    .encode_to_vec()
}

/// Decodes a stored value and checks its format version.
pub(crate) fn decode(bytes: &[u8]) -> Result<Value, DecodeError> {
    let versioned = pb::Versioned::decode(bytes)?;
    if !(VERSION..=NEWEST_VERSION).contains(&versioned.version) {
        return Err(DecodeError::Version(versioned.version));
    }
    versioned.value.ok_or(DecodeError::Field("value"))
}

pub(crate) fn broker_id(id: u32) -> Result<BrokerId, DecodeError> {
    BrokerId::new(id).ok_or(DecodeError::Field("broker id"))
}

fn broker_ids(ids: Vec<u32>) -> Result<Vec<BrokerId>, DecodeError> {
    ids.into_iter().map(broker_id).collect()
}

fn broker_numbers(brokers: &[BrokerId]) -> Vec<u32> {
    brokers.iter().map(|broker| broker.get()).collect()
}

/// Encodes `None` as 0.
fn optional_broker(id: Option<BrokerId>) -> u32 {
    id.map_or(0, BrokerId::get)
}

macro_rules! uuid {
    ($type:ident, $bytes:expr, $name:literal) => {
        tidelog_types::$type::from_slice(&$bytes).ok_or($crate::codec::DecodeError::Field($name))
    };
}
pub(crate) use uuid;
