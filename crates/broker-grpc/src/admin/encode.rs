//! Converts topics, brokers and the cluster to protobuf messages.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use tidelog_broker::service::bucket::Checks;
use tidelog_broker::service::cluster::about::{AboutBroker, BrokerHealth};
use tidelog_broker::service::log::leaders::LogBounds;
use tidelog_broker::service::{Caller, TopicRef};
use tidelog_cluster::FeatureLevel;
use tidelog_cluster::configs::EffectiveConfig;
use tidelog_cluster::configs::bucket::add_bucket_defaults;
use tidelog_cluster::image::{ClusterImage, TopicImage};
use tidelog_proto::v1;
use tidelog_types::advice::HasAdvice;
use tidelog_types::bucket::BucketReport;
use tidelog_types::sickness::Stage;
use tidelog_types::{BrokerId, ErrorCode, LimitUse, PartitionRegistration, Refusal, TopicName, Trouble};

use crate::page::Page;
use crate::refusals::invalid_token;

pub(super) fn cluster_id(image: &ClusterImage) -> Bytes {
    image
        .cluster_id
        .map_or_default(|id| id.as_bytes().to_vec().into())
}

pub(super) fn broker_health(broker_health: BrokerHealth) -> v1::BrokerStanding {
    v1::BrokerStanding {
        broker_id: broker_health.broker.get(),
        contact_ms_ago: broker_health.since_contact.map(|since| since.as_millis() as u64),
        stale: broker_health.is_stale,
        unready_reasons: broker_health.unready_reasons,
    }
}

pub(super) fn about(
    about: &AboutBroker,
    listener_connections: BTreeMap<String, u64>,
    shared_limits: Vec<LimitUse>,
    bucket: Option<BucketReport>,
    warnings: Vec<Trouble>,
) -> v1::DescribeBrokerResponse {
    let disk = (about.disk)();
    let troubles = about.health.troubles();
    let replacements = about.health.replacements().into_iter().map(|report| {
        let message = report.explain();
        v1::Replacement {
            broker_id: report.broker.get(),
            advice: message.advice().to_owned(),
            message: message.into(),
        }
    });
    v1::DescribeBrokerResponse {
        listener_connections,
        shared_limits: shared_limits.into_iter().map(Into::into).collect(),
        broker_id: about.broker.get(),
        version: about.version.to_string(),
        uptime_ms: about.started.elapsed().as_millis() as u64,
        disk_total_bytes: disk.total_bytes,
        disk_free_bytes: disk.free_bytes,
        standing: Some(broker_health(about.current_health())),
        feature_level: FeatureLevel::NEWEST.0,
        troubles: troubles.iter().map(|one| one.message.to_string()).collect(),
        trouble_details: troubles.into_iter().map(v1::Trouble::from).collect(),
        warnings: warnings.into_iter().map(Into::into).collect(),
        disk_used_bytes: disk.used_bytes,
        bucket: bucket.map(Into::into),
        replacements: replacements.collect(),
        sick_broker: about
            .health
            .sick_broker()
            .map(|(broker, sickness)| v1::SickBroker {
                broker_id: broker.get(),
                symptom: sickness.symptom.name().to_owned(),
                severe: sickness.stage == Stage::Severe,
                since_ms: sickness.since_ms,
            }),
    }
}

pub(super) fn bucket_checks(checks: Checks) -> v1::CheckBucketResponse {
    let brokers = checks.into_iter().map(|(broker, result)| v1::BucketCheck {
        broker_id: broker.get(),
        took_ms: result.as_ref().map_or(0, |took| took.as_millis() as u64),
        failure: result.err(),
    });
    v1::CheckBucketResponse {
        error: None,
        brokers: brokers.collect(),
    }
}

pub(super) fn effective_configs(topic: &TopicImage, has_bucket: bool) -> Vec<v1::TopicConfig> {
    let replication_factor = topic.partitions.first().map_or(1, PartitionRegistration::factor);
    let config = |config: EffectiveConfig| v1::TopicConfig {
        name: config.name.to_owned(),
        value: config.value,
        source: if config.is_default {
            v1::ConfigSource::Default.into()
        } else {
            v1::ConfigSource::Topic.into()
        },
    };
    let mut configs = topic.configs.effective(replication_factor);
    if has_bucket {
        add_bucket_defaults(&mut configs);
    }
    configs.into_iter().map(config).collect()
}

/// Describes a partition from the metadata. The offsets and the size are set to `u64::MAX` as
/// placeholders, so that a page reserves enough space for the real values.
pub(super) fn partition(
    registration: &PartitionRegistration,
    partition: u32,
    has_bucket: bool,
) -> v1::PartitionDescription {
    v1::PartitionDescription {
        partition,
        leader: registration.leader.map_or(0, BrokerId::get),
        last_known_leader: registration.last_known_leader.map_or(0, BrokerId::get),
        leader_epoch: registration.leader_epoch.0,
        partition_epoch: registration.partition_epoch.0,
        replicas: ids(&registration.replicas),
        isr: ids(&registration.isr),
        elr: ids(&registration.elr),
        high_watermark: Some(u64::MAX),
        log_start_offset: Some(u64::MAX),
        size_bytes: Some(u64::MAX),
        tiers: has_bucket.then_some(v1::PartitionTiers {
            local_start_offset: u64::MAX,
            local_bytes: u64::MAX,
            archived_bytes: u64::MAX,
        }),
    }
}

/// Fills in a partition's log bounds and size, if its leader reported them.
pub(super) fn put_bounds(partition: &mut v1::PartitionDescription, bounds: Option<LogBounds>) {
    partition.high_watermark = bounds.map(|bounds| bounds.high_watermark.0);
    partition.log_start_offset = bounds.map(|bounds| bounds.log_start.0);
    partition.size_bytes = bounds.and_then(|bounds| bounds.size_bytes);
    partition.tiers = bounds.and_then(|bounds| bounds.tiers).map(Into::into);
}

/// Returns the requested page of topics, without duplicates, and the next page's token. The token
/// is the last topic's name.
pub(super) fn topics_of(
    caller: &Caller,
    image: &ClusterImage,
    request: v1::MetadataRequest,
) -> Result<(Vec<v1::TopicMetadata>, String), Refusal> {
    let mut page = Page::of(request.page);
    let last = page.token().to_owned();
    let mut topics = Vec::new();
    let more = if request.all_topics {
        let after = match last.as_str() {
            "" => None,
            last => Some(last.parse::<TopicName>().map_err(|_| invalid_token())?),
        };
        page.fill(
            &mut topics,
            caller.topics(image, after.as_ref()).map(topic_metadata),
        )
    } else {
        // Reject overlong names: the response repeats each name, and may use it as the page token.
        if let Some(long) = request.topics.iter().find(|name| name.len() > TopicName::MAX_LEN)
            && let Err(invalid) = long.parse::<TopicName>()
        {
            return Err(Refusal::new(
                ErrorCode::InvalidTopicException,
                invalid.to_string(),
            ));
        }
        let mut named = HashSet::new();
        let names = request.topics.iter().filter(|name| named.insert(name.as_str()));
        let mut names: Vec<_> = names.collect();
        if !last.is_empty() {
            let at = names
                .iter()
                .position(|name| **name == last)
                .ok_or_else(invalid_token)?;
            names.drain(..=at);
        }
        page.fill(
            &mut topics,
            names.into_iter().map(|name| named_topic(caller, image, name)),
        )
    };
    let next_token = match topics.last() {
        Some(topic) if more => topic.name.clone(),
        _ => String::new(),
    };
    Ok((topics, next_token))
}

fn named_topic(caller: &Caller, image: &ClusterImage, name: &str) -> v1::TopicMetadata {
    match TopicRef::named(name).describe(image, caller) {
        Ok(topic) => topic_metadata(&topic),
        Err(error) => v1::TopicMetadata {
            name: name.to_owned(),
            error: Some(error.into()),
            ..Default::default()
        },
    }
}

fn topic_metadata(topic: &Arc<TopicImage>) -> v1::TopicMetadata {
    let partitions =
        topic
            .partitions
            .iter()
            .zip(0..)
            .map(|(registration, partition)| v1::PartitionMetadata {
                partition,
                leader: registration.leader.map_or(0, BrokerId::get),
                leader_epoch: registration.leader_epoch.0,
            });
    v1::TopicMetadata {
        name: topic.name.to_string(),
        topic_id: topic.id.as_bytes().to_vec().into(),
        error: None,
        internal: topic.is_internal,
        partitions: partitions.collect(),
        message_id_window_ms: topic.configs.message_id_window().as_millis() as u32,
    }
}

pub(super) fn summary(topic: &TopicImage) -> v1::TopicSummary {
    v1::TopicSummary {
        name: topic.name.to_string(),
        topic_id: topic.id.as_bytes().to_vec().into(),
        partitions: topic.partitions.len() as u32,
        replication_factor: topic.partitions.first().map_or(0, PartitionRegistration::factor),
        internal: topic.is_internal,
        deleted_ms: topic.deletion.map(|deletion| deletion.deleted_ms),
        restorable_until_ms: topic.deletion.map(|deletion| deletion.purge_ms),
    }
}

pub(super) fn ids(brokers: &[BrokerId]) -> Vec<u32> {
    brokers.iter().map(|broker| broker.get()).collect()
}
