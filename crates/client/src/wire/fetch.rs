//! Log.FetchStream. Several fetches can be pending at once, and each gets its response when data is
//! available.

use std::time::Duration;

use bytes::Bytes;
use tidelog_api::v1;
use tidelog_types::{Isolation, LeaderEpoch, Offset, TopicId, TopicPartition};
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::{RefusalWithHint, id_bytes, open_stream, refused, status_error, topic_partition};
use crate::connection::Channel;
use crate::error::Result;

/// A fetch of any number of partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FetchRequest {
    /// Correlation id, echoed in the response.
    pub(crate) id: u64,
    pub(crate) max_wait: Duration,
    pub(crate) min_bytes: u32,
    pub(crate) max_bytes: u32,
    pub(crate) isolation: Isolation,
    pub(crate) in_session: bool,
    pub(crate) partitions: Vec<PartitionRequest>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PartitionRequest {
    pub(crate) partition: TopicPartition,
    pub(crate) topic_id: TopicId,
    /// The newest leader epoch that the client has seen (R6).
    pub(crate) leader_epoch: Option<LeaderEpoch>,
    pub(crate) fetched_in: Option<LeaderEpoch>,
    pub(crate) fetch_offset: Offset,
    pub(crate) max_bytes: u32,
}

/// The response to a fetch. Partitions with nothing new are omitted.
#[derive(Debug)]
pub(crate) struct FetchResponse {
    pub(crate) id: u64,
    pub(crate) has_session: bool,
    pub(crate) partitions: Vec<(TopicPartition, Result<FetchedBatches, RefusalWithHint>)>,
}

impl FetchResponse {
    pub(crate) fn batch_bytes(&self) -> usize {
        let found = self.partitions.iter().flat_map(|(_, outcome)| outcome);
        found.flat_map(|found| &found.batches).map(Bytes::len).sum()
    }
}

/// The batches of a partition that a leader returned.
#[derive(Debug, Clone, Default)]
pub(crate) struct FetchedBatches {
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) epoch_start: Option<Offset>,
    pub(crate) high_watermark: Offset,
    /// Each element is one RecordBatch. The first may start below the fetch offset.
    pub(crate) batches: Vec<Bytes>,
}

/// The responses of one stream.
pub(crate) struct FetchResponses(Streaming<v1::FetchResponse>);

impl FetchResponses {
    /// Returns the next response, or `None` if the broker ended the stream. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<Option<FetchResponse>> {
        match self.0.message().await {
            Ok(Some(response)) => answer(response).map(Some),
            Ok(None) => Ok(None),
            Err(status) => Err(status_error(&status)),
        }
    }
}

/// Opens a stream that sends every fetch from `fetches`.
pub(crate) async fn fetch_stream(
    channel: Channel,
    fetches: mpsc::Receiver<FetchRequest>,
) -> Result<FetchResponses> {
    let requests = ReceiverStream::new(fetches).map(request);
    Ok(FetchResponses(open_stream(channel, requests).await?))
}

fn request(fetch: FetchRequest) -> v1::FetchRequest {
    let partition = |fetch: PartitionRequest| v1::PartitionFetch {
        topic: fetch.partition.topic.into(),
        partition: fetch.partition.partition.0,
        topic_id: Some(id_bytes(fetch.topic_id)),
        leader_epoch: fetch.leader_epoch.map(|epoch| epoch.0),
        fetched_epoch: fetch.fetched_in.map(|epoch| epoch.0),
        fetch_offset: fetch.fetch_offset.0,
        max_bytes: fetch.max_bytes,
    };
    v1::FetchRequest {
        correlation_id: fetch.id,
        max_wait_ms: fetch.max_wait.as_millis() as u32,
        min_bytes: fetch.min_bytes,
        max_bytes: fetch.max_bytes,
        plain_records: false,
        in_session: fetch.in_session,
        uncommitted: fetch.isolation == Isolation::Uncommitted,
        partitions: fetch.partitions.into_iter().map(partition).collect(),
    }
}

fn answer(response: v1::FetchResponse) -> Result<FetchResponse> {
    let partition = |proto: v1::PartitionFetched| {
        let partition = topic_partition(&proto.topic, proto.partition)?;
        let fetched = refused(proto.error).map(|()| FetchedBatches {
            leader_epoch: LeaderEpoch(proto.leader_epoch),
            epoch_start: proto.epoch_start_offset.map(Offset),
            high_watermark: Offset(proto.high_watermark),
            batches: proto.batches,
        });
        Ok((partition, fetched))
    };
    Ok(FetchResponse {
        id: response.correlation_id,
        has_session: response.has_session,
        partitions: response
            .partitions
            .into_iter()
            .map(partition)
            .collect::<Result<_>>()?,
    })
}
