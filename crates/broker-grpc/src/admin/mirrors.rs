//! The calls about mirrors. Times on the wire are ages, so no client's clock matters.

use std::time::Duration;

use bytes::Bytes;
use tidelog_broker::service::Caller;
use tidelog_broker::service::topics::mirrors::MirrorRequest;
use tidelog_broker::service::topics::{NewTopic, TopicService};
use tidelog_cluster::image::ClusterImage;
use tidelog_cluster::mirror::{Mirror, Report};
use tidelog_proto::v1;
use tidelog_proto::v1::alter_mirror_request::Edit;
use tidelog_types::{ErrorCode, Refusal, TopicId};

/// Maximum number of topics in one list.
const PAGE_SIZE: usize = 5000;

pub(super) async fn alter(
    service: &TopicService,
    caller: &Caller,
    request: v1::AlterMirrorRequest,
    (now_ms, within): (i64, Duration),
) -> Result<v1::AlterMirrorResponse, Refusal> {
    let epoch = request.epoch;
    let edit = match request.edit.ok_or_else(|| invalid("the request has no edit"))? {
        Edit::Begin(source) => MirrorRequest::Begin(source),
        Edit::CreateTopic(topic) => {
            let source_id = id_from(&topic.source_topic_id)?;
            let new = NewTopic {
                name: topic.name,
                partitions: Some(topic.partitions),
                replication_factor: topic.replication_factor,
                replicas: Vec::new(),
                configs: topic.configs.into_iter().collect(),
                wait: None,
            };
            MirrorRequest::CreateTopic(epoch, new, source_id)
        }
        Edit::Grow(topic) => MirrorRequest::Grow(epoch, id_from(&topic.topic_id)?, topic.partitions),
        Edit::Report(report) => MirrorRequest::Report(epoch, report_from(report, now_ms)),
        Edit::Watch(watch) => MirrorRequest::Watch(
            watch
                .topic_ids
                .iter()
                .map(|id| id_from(id))
                .collect::<Result<_, _>>()?,
        ),
        Edit::Promote(promotion) => {
            let ends = promotion
                .topics
                .into_iter()
                .map(|one| Ok((id_from(&one.topic_id)?, one.promoted_ends)));
            MirrorRequest::Promote(
                promotion.watch_number,
                promotion.forced,
                ends.collect::<Result<_, Refusal>>()?,
            )
        }
        Edit::Configure(topic) => MirrorRequest::Configure(
            epoch,
            id_from(&topic.topic_id)?,
            topic.configs.into_iter().collect(),
        ),
        Edit::Skip(topic) => MirrorRequest::Skip(epoch, id_from(&topic.topic_id)?, topic.skipped),
    };
    let (mirror, index) = service
        .alter_mirror(caller, (request.name.clone(), now_ms), edit, within)
        .await?;
    Ok(v1::AlterMirrorResponse {
        error: None,
        mirror: Some(mirror_to(request.name, &mirror, now_ms)),
        metadata_index: index.0,
    })
}

pub(super) fn list(
    image: &ClusterImage,
    request: &v1::ListMirrorsRequest,
    now_ms: i64,
) -> v1::ListMirrorsResponse {
    let mirrors = image.mirrors.iter().map(|(name, mirror)| v1::Mirror {
        topic_count: image.mirrored_topics(name).count() as u32,
        ..mirror_to(name.clone(), mirror, now_ms)
    });
    let after = request.after.parse().ok();
    let mut topics = image.topics_by_name(after.as_ref()).filter_map(|topic| {
        let mark = topic
            .configs
            .mirror_mark()
            .filter(|mark| mark.mirror == request.topics_of)?;
        Some(v1::MirrorTopic {
            name: topic.name.to_string(),
            topic_id: id_to(&topic.id),
            source_topic_id: id_to(&mark.source_id),
            partitions: topic.partitions.len() as u32,
            promoted: mark.is_promoted,
            skipped: mark.skipped,
            promoted_ends: mark.promoted_ends.clone(),
            ..v1::MirrorTopic::default()
        })
    });
    v1::ListMirrorsResponse {
        error: None,
        mirrors: mirrors.collect(),
        topics: topics.by_ref().take(PAGE_SIZE).collect(),
        has_more_topics: topics.next().is_some(),
    }
}

fn mirror_to(name: String, mirror: &Mirror, now_ms: i64) -> v1::Mirror {
    let (report, age) = (&mirror.report, |at_ms: i64| {
        now_ms.saturating_sub(at_ms).max(0).unsigned_abs()
    });
    v1::Mirror {
        name,
        source_cluster_id: mirror.source_cluster.clone(),
        epoch: mirror.epoch,
        report: Some(v1::MirrorReport {
            round_age_ms: report.round_ms.map(age),
            lag: report.lag,
            gain: report.gain,
            bytes_per_second: report.bytes_per_second,
            problems: report.problems.clone(),
            watch_number: report.watch_number,
            unsettled: report.unsettled.clone(),
            copies_schemas: report.copies_schemas,
            group_count: report.group_count,
        }),
        silence_ms: age(mirror.reported_ms),
        watch: Some(v1::MirrorWatch {
            topic_ids: mirror.watched.iter().map(id_to).collect(),
            number: mirror.watch_number,
        }),
        topic_count: 0,
        age_ms: age(mirror.began_ms),
    }
}

fn report_from(report: v1::MirrorReport, now_ms: i64) -> Report {
    Report {
        round_ms: report
            .round_age_ms
            .map(|age_ms| now_ms.saturating_sub_unsigned(age_ms)),
        lag: report.lag,
        gain: report.gain,
        bytes_per_second: report.bytes_per_second,
        problems: report.problems,
        watch_number: report.watch_number,
        unsettled: report.unsettled,
        copies_schemas: report.copies_schemas,
        group_count: report.group_count,
    }
}

fn id_to(id: &TopicId) -> Bytes {
    Bytes::copy_from_slice(id.as_bytes())
}

fn id_from(id: &[u8]) -> Result<TopicId, Refusal> {
    TopicId::from_slice(id).ok_or_else(|| invalid("a topic's id must have 16 bytes"))
}

fn invalid(text: &str) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, text)
}
