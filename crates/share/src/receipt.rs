//! The text by which a worker names one delivery.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use tidelog_types::{
    ErrorCode, LeaderEpoch, Offset, PartitionIndex, QueueId, Refusal, TopicId, TopicIdPartition,
};

use crate::command::{Acknowledgement, Outcome};
use crate::ids::{Grant, Span};

/// Begins every receipt. It names the format, and keeps a receipt from looking like a flag.
const PREFIX: char = 'r';
const BYTES: usize = 56;

/// Names a record and the hand-out that brought it (W2). It is no right: the caller needs the
/// rights on the queue and the topic as well.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Receipt {
    pub queue: QueueId,
    pub partition: TopicIdPartition,
    pub offset: Offset,
    /// The epoch of the coordinator that made the grant.
    pub epoch: LeaderEpoch,
    pub grant: Grant,
}

impl Receipt {
    pub const fn acknowledgement(self, outcome: Outcome) -> Acknowledgement {
        Acknowledgement {
            partition: self.partition,
            span: Span::of(self.offset),
            grant: self.grant,
            epoch: self.epoch,
            outcome,
        }
    }

    fn decode(text: &str) -> Option<Self> {
        let mut bytes = [0; BYTES];
        let length = URL_SAFE_NO_PAD.decode_slice(text.strip_prefix(PREFIX)?, &mut bytes);
        if length != Ok(BYTES) {
            return None;
        }
        let word = |at: usize| Some(u32::from_be_bytes(*bytes[at..].first_chunk()?));
        let long = |at: usize| Some(u64::from_be_bytes(*bytes[at..].first_chunk()?));
        Some(Self {
            queue: QueueId::from_slice(&bytes[..16])?,
            partition: TopicIdPartition {
                topic_id: TopicId::from_slice(&bytes[16..32])?,
                partition: PartitionIndex(word(32)?),
            },
            offset: Some(Offset(long(36)?)).filter(|offset| *offset < Offset::MAX)?,
            epoch: LeaderEpoch(word(44)?),
            grant: Grant(long(48)?),
        })
    }
}

impl fmt::Display for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts: [&[u8]; 6] = [
            self.queue.as_bytes(),
            self.partition.topic_id.as_bytes(),
            &self.partition.partition.0.to_be_bytes(),
            &self.offset.0.to_be_bytes(),
            &self.epoch.0.to_be_bytes(),
            &self.grant.0.to_be_bytes(),
        ];
        write!(f, "{PREFIX}{}", URL_SAFE_NO_PAD.encode(parts.concat()))
    }
}

impl FromStr for Receipt {
    type Err = Refusal;

    fn from_str(text: &str) -> Result<Self, Refusal> {
        Self::decode(text).ok_or_else(|| {
            let text = "the receipt (the id of a delivery) is malformed";
            Refusal::new(ErrorCode::InvalidRequest, text)
                .with_advice("pass the `receipt` of a received message unchanged")
        })
    }
}
