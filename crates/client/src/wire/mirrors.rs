//! The requests about mirrors.

use std::time::Duration;

use bytes::Bytes;
use tidelog_api::v1;
use tidelog_api::v1::alter_mirror_request::Edit;
use tidelog_types::TopicId;

use super::log::{LeaderOperation, PartitionQuery, PartitionResult};
use super::{accepted, id_bytes, malformed, refused, topic_partition, unary};
use crate::admin_types::mirrors::{Mirror, MirrorChange, MirrorReport, MirrorTopic};
use crate::connection::Channel;
use crate::error::Result;

/// Returns the mirror, and the index of the change.
pub(crate) async fn alter(
    channel: Channel,
    (name, epoch): (&str, u64),
    change: &MirrorChange,
    timeout: Duration,
) -> Result<(Mirror, u64)> {
    let edit = match change.clone() {
        MirrorChange::Begin(source) => Edit::Begin(source),
        MirrorChange::CreateTopic(topic, source_id) => Edit::CreateTopic(v1::MirrorTopic {
            name: topic.name,
            source_topic_id: id_bytes(source_id),
            partitions: topic.partitions.max(1),
            replication_factor: Some(topic.replication_factor).filter(|count| *count > 0),
            configs: topic.configs.into_iter().collect(),
            ..v1::MirrorTopic::default()
        }),
        MirrorChange::Grow(id, partitions) => Edit::Grow(v1::MirrorTopic {
            topic_id: id_bytes(id),
            partitions,
            ..v1::MirrorTopic::default()
        }),
        MirrorChange::Report(report) => Edit::Report(v1::MirrorReport {
            round_age_ms: report.round_age.map(|age| age.as_millis() as u64),
            lag: report.lag,
            gain: report.gain,
            bytes_per_second: report.bytes_per_second,
            problems: report.problems,
            watch_number: report.watch_number,
            unsettled: report.unsettled,
            copies_schemas: report.copies_schemas,
        }),
        MirrorChange::Watch(ids) => Edit::Watch(v1::MirrorWatch {
            topic_ids: ids.into_iter().map(id_bytes).collect(),
            number: 0,
        }),
        MirrorChange::Promote {
            watch_number,
            is_forced,
            ends,
        } => {
            let topics = ends.into_iter().map(|(id, promoted_ends)| v1::MirrorTopic {
                topic_id: id_bytes(id),
                promoted_ends,
                ..v1::MirrorTopic::default()
            });
            Edit::Promote(v1::MirrorPromotion {
                watch_number,
                forced: is_forced,
                topics: topics.collect(),
            })
        }
        MirrorChange::Configure(id, configs) => Edit::Configure(v1::MirrorTopic {
            topic_id: id_bytes(id),
            configs: configs.into_iter().collect(),
            ..v1::MirrorTopic::default()
        }),
        MirrorChange::Skip(id, skipped) => Edit::Skip(v1::MirrorTopic {
            topic_id: id_bytes(id),
            skipped,
            ..v1::MirrorTopic::default()
        }),
    };
    let message = v1::AlterMirrorRequest {
        name: name.to_owned(),
        epoch,
        edit: Some(edit),
    };
    let response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    Ok((
        mirror(response.mirror.unwrap_or_default())?,
        response.metadata_index,
    ))
}

/// The last part is true if more topics follow.
pub(crate) async fn list(
    channel: Channel,
    topics_of: &str,
    after: &str,
    timeout: Duration,
) -> Result<(Vec<Mirror>, Vec<MirrorTopic>, bool)> {
    let message = v1::ListMirrorsRequest {
        topics_of: topics_of.to_owned(),
        after: after.to_owned(),
    };
    let response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    let topic = |topic: v1::MirrorTopic| {
        Ok(MirrorTopic {
            name: topic.name.parse().map_err(|_| malformed("topic name"))?,
            topic_id: id(&topic.topic_id)?,
            source_topic_id: id(&topic.source_topic_id)?,
            partitions: topic.partitions,
            is_promoted: topic.promoted,
            skipped: topic.skipped,
            promoted_ends: topic.promoted_ends,
        })
    };
    let mirrors = response.mirrors.into_iter().map(mirror).collect::<Result<_>>()?;
    let topics = response.topics.into_iter().map(topic).collect::<Result<_>>()?;
    Ok((mirrors, topics, response.has_more_topics))
}

fn id(bytes: &[u8]) -> Result<TopicId> {
    TopicId::from_slice(bytes).ok_or_else(|| malformed("topic id"))
}

fn mirror(mirror: v1::Mirror) -> Result<Mirror> {
    let (report, watch) = (
        mirror.report.unwrap_or_default(),
        mirror.watch.unwrap_or_default(),
    );
    Ok(Mirror {
        name: mirror.name,
        source_cluster_id: mirror.source_cluster_id,
        epoch: mirror.epoch,
        age: Duration::from_millis(mirror.age_ms),
        report: MirrorReport {
            round_age: report.round_age_ms.map(Duration::from_millis),
            lag: report.lag,
            gain: report.gain,
            bytes_per_second: report.bytes_per_second,
            problems: report.problems,
            watch_number: report.watch_number,
            unsettled: report.unsettled,
            copies_schemas: report.copies_schemas,
        },
        silence: Duration::from_millis(mirror.silence_ms),
        watch_number: watch.number,
        watched: watch
            .topic_ids
            .iter()
            .map(|bytes| id(bytes))
            .collect::<Result<_>>()?,
        topic_count: mirror.topic_count,
    })
}

/// Operation that appends a mirror's batches. Those of one request have the same mirror.
#[derive(Debug, Clone)]
pub(crate) struct CopyBatches {
    pub(crate) mirror: String,
    pub(crate) epoch: u64,
    pub(crate) batches: Bytes,
    pub(crate) start: u64,
}

impl LeaderOperation for CopyBatches {
    /// The replicated end.
    type Output = u64;

    async fn request(
        channel: Channel,
        queries: Vec<PartitionQuery<Self>>,
        within: Duration,
    ) -> Result<Vec<PartitionResult<u64>>> {
        let mut message = v1::CopyBatchesRequest {
            // Nine tenths of the client's timeout, so that the leader can report its own first.
            timeout_ms: u32::try_from(within.as_millis() / 10 * 9).unwrap_or(u32::MAX),
            ..v1::CopyBatchesRequest::default()
        };
        for query in queries {
            (message.mirror, message.epoch) = (query.operation.mirror, query.operation.epoch);
            message.partitions.push(v1::PartitionCopy {
                topic: query.partition.topic.into(),
                partition: query.partition.partition.0,
                topic_id: query.topic_id.map(id_bytes),
                leader_epoch: query.leader_epoch.map(|epoch| epoch.0),
                batches: query.operation.batches,
                start_offset: query.operation.start,
            });
        }
        let response = unary(channel, message, within).await?;
        let item = |item: v1::PartitionCopied| {
            Ok(PartitionResult {
                partition: topic_partition(&item.topic, item.partition)?,
                outcome: refused(item.error).map(|()| item.end_offset),
            })
        };
        response.partitions.into_iter().map(item).collect()
    }
}
