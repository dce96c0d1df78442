//! The Log service: produce, fetch, offsets, producer ids.

use std::time::Duration;

use tidelog_proto::v1;
use tidelog_proto::v1::log_client::LogClient;

use super::{id_bytes, refused, request, status_error, topic_partition};
use crate::connection::Channel;
use crate::error::Result;
use crate::leaders::{Question, Told, Wish};
use crate::offsets::{OffsetAt, PartitionOffset};

pub(super) fn client(channel: Channel) -> LogClient<Channel> {
    LogClient::new(channel)
        .max_decoding_message_size(tidelog_types::limits::MAX_GRPC_MESSAGE_BYTES)
        .max_encoding_message_size(tidelog_types::limits::MAX_GRPC_MESSAGE_BYTES)
}

/// Timeout for an offset lookup at one leader.
const OFFSETS_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for which a leader may wait for its replicas to delete records. Longer than a dead replica
/// stays in the ISR.
const DELETE_TIMEOUT: Duration = Duration::from_secs(15);
/// Additional time to wait for the leader's response.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

impl Wish for OffsetAt {
    type Answer = PartitionOffset;

    async fn ask(
        channel: Channel,
        questions: Vec<Question<Self>>,
        within: Duration,
    ) -> Result<Vec<Told<PartitionOffset>>> {
        use v1::partition_offset_query::At;
        let query = |question: Question<Self>| v1::PartitionOffsetQuery {
            topic: question.partition.topic.into(),
            partition: question.partition.partition.0,
            topic_id: question.topic_id.map(id_bytes),
            leader_epoch: question.leader_epoch.map(|epoch| epoch.0),
            at: Some(match question.wish {
                Self::Earliest => At::Earliest(true),
                Self::Latest => At::Latest(true),
                Self::Timestamp(timestamp_ms) => At::TimestampMs(timestamp_ms),
            }),
        };
        let asked = v1::ListOffsetsRequest {
            partitions: questions.into_iter().map(query).collect(),
            ..Default::default()
        };
        let answer = client(channel)
            .list_offsets(request(asked, OFFSETS_TIMEOUT.min(within)))
            .await;
        let response = answer.map_err(|status| status_error(&status))?.into_inner();
        let told = |told: v1::PartitionOffset| {
            Ok(Told {
                partition: topic_partition(&told.topic, told.partition)?,
                outcome: refused(told.error).map(|()| PartitionOffset {
                    offset: told.offset,
                    timestamp_ms: told.timestamp_ms,
                    leader_epoch: told.leader_epoch,
                }),
            })
        };
        response.partitions.into_iter().map(told).collect()
    }
}

/// Operation that deletes the records below an offset.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DeleteBefore(pub(crate) u64);

impl Wish for DeleteBefore {
    /// The log start offset.
    type Answer = u64;

    async fn ask(
        channel: Channel,
        questions: Vec<Question<Self>>,
        within: Duration,
    ) -> Result<Vec<Told<u64>>> {
        // Nine tenths of the client's timeout, so that the leader can report its own timeout first.
        let wait = DELETE_TIMEOUT.min(within / 10 * 9);
        let wanted = |question: Question<Self>| v1::PartitionDelete {
            topic: question.partition.topic.into(),
            partition: question.partition.partition.0,
            topic_id: question.topic_id.map(id_bytes),
            leader_epoch: question.leader_epoch.map(|epoch| epoch.0),
            before_offset: Some(question.wish.0),
        };
        let asked = v1::DeleteRecordsRequest {
            timeout_ms: wait.as_millis() as u32,
            partitions: questions.into_iter().map(wanted).collect(),
        };
        let answer = client(channel)
            .delete_records(request(asked, within.min(DELETE_TIMEOUT + ANSWER_TIMEOUT)))
            .await;
        let response = answer.map_err(|status| status_error(&status))?.into_inner();
        let told = |told: v1::PartitionDeleted| {
            Ok(Told {
                partition: topic_partition(&told.topic, told.partition)?,
                outcome: refused(told.error).map(|()| told.log_start_offset),
            })
        };
        response.partitions.into_iter().map(told).collect()
    }
}
