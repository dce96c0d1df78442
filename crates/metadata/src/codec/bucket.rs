//! Encoding of the state and the commands of restore points.

use prost::Message as _;
use tidelog_cluster::bucket::{
    BucketCommand, BucketImage, Lag, PointName, PointSummary, RefillStep, RoundStep, Sample, Stop,
    SweepReport,
};
use tidelog_cluster::{BrokerIncarnation, MetadataIndex};
use tidelog_proto::storage::v1 as pb;
use tidelog_proto::storage::v1::bucket_command::{self as steps, Step};
use tidelog_types::archive::Archive;
use tidelog_types::{BrokerEpoch, LeaderEpoch, PartitionIndex, TopicIdPartition};

use super::queue::{topics_from, topics_to};
use super::{DecodeError, archives, broker_id, broker_ids, broker_numbers, topic, uuid};

pub(super) fn encode_command(command: &BucketCommand) -> pb::BucketCommand {
    let (round, step) = match command {
        BucketCommand::Step { round, step } => (*round, step_to(step)),
        BucketCommand::Claim { newest, notices } => {
            let claim = steps::Claim {
                newest: newest.map(point_name_to),
                notices: names_to(notices),
            };
            (0, Step::Claim(claim))
        }
        BucketCommand::ResumeRetention => (0, Step::ResumeRetention(true)),
        BucketCommand::CreateTopic(create, epoch) => {
            let create = steps::CreateTopic {
                command: topic::create_to(create).encode_to_vec().into(),
                leader_epoch: epoch.0,
            };
            (0, Step::CreateTopic(create))
        }
        &BucketCommand::Refill(partition, epoch, step) => {
            (0, Step::Refill(refill_to(partition, epoch, step)))
        }
    };
    pb::BucketCommand {
        round,
        step: Some(step),
    }
}

fn refill_to(partition: TopicIdPartition, epoch: LeaderEpoch, step: RefillStep) -> steps::Refill {
    let (archive, leader) = match step {
        RefillStep::Archive(archive) => (archive, None),
        RefillStep::Lead(leader) => (Archive::default(), Some(leader)),
    };
    steps::Refill {
        archive: Some(archives::encode_record(partition, &archive)),
        leader_epoch: epoch.0,
        leader: leader.map(|leader| leader.broker.get()),
        leader_broker_epoch: leader.map_or(0, |leader| leader.epoch.0),
    }
}

fn refill_from(refill: steps::Refill) -> Result<BucketCommand, DecodeError> {
    let (partition, archive) = archives::decode_record(&refill.archive.unwrap_or_default())?;
    let step = match refill.leader {
        Some(leader) => RefillStep::Lead(BrokerIncarnation {
            broker: broker_id(leader)?,
            epoch: BrokerEpoch(refill.leader_broker_epoch),
        }),
        None => RefillStep::Archive(archive),
    };
    Ok(BucketCommand::Refill(
        partition,
        LeaderEpoch(refill.leader_epoch),
        step,
    ))
}

fn step_to(step: &RoundStep) -> Step {
    match step {
        RoundStep::Next => Step::Next(true),
        RoundStep::Barrier => Step::Barrier(true),
        RoundStep::Name { name, newest } => Step::Name(steps::Name {
            name: Some(point_name_to(*name)),
            newest: newest.map(point_name_to),
        }),
        RoundStep::Complete(point) => Step::Complete(summary_to(point)),
        RoundStep::Readers(brokers) => Step::Readers(steps::Readers {
            broker_ids: broker_numbers(brokers),
        }),
        RoundStep::Stop(stop) => Step::Stop(stop.map_or(0, |stop| stop as u32)),
        RoundStep::Error(error) => Step::Error(error.clone().unwrap_or_default()),
        RoundStep::Sweep(sweep) => Step::Sweep(sweep_to(sweep)),
    }
}

pub(super) fn decode_command(command: pb::BucketCommand) -> Result<BucketCommand, DecodeError> {
    let step = match command
        .step
        .ok_or(DecodeError::Field("step of a restore point"))?
    {
        Step::Claim(claim) => {
            return Ok(BucketCommand::Claim {
                newest: claim.newest.as_ref().map(point_name_from).transpose()?,
                notices: names_from(&claim.notices)?,
            });
        }
        Step::ResumeRetention(_) => return Ok(BucketCommand::ResumeRetention),
        Step::CreateTopic(create) => {
            let topic = topic::create_from(pb::CreateTopicCommand::decode(&create.command[..])?)?;
            return Ok(BucketCommand::CreateTopic(
                topic,
                LeaderEpoch(create.leader_epoch),
            ));
        }
        Step::Refill(refill) => return refill_from(refill),
        Step::Next(_) => RoundStep::Next,
        Step::Barrier(_) => RoundStep::Barrier,
        Step::Name(step) => RoundStep::Name {
            name: point_name_from(&step.name.unwrap_or_default())?,
            newest: step.newest.as_ref().map(point_name_from).transpose()?,
        },
        Step::Complete(point) => RoundStep::Complete(summary_from(point)?),
        Step::Readers(readers) => RoundStep::Readers(broker_ids(readers.broker_ids)?),
        Step::Stop(stop) => RoundStep::Stop(stop_from(stop)?),
        Step::Error(error) => RoundStep::Error(Some(error).filter(|text| !text.is_empty())),
        Step::Sweep(sweep) => RoundStep::Sweep(sweep_from(&sweep)?),
    };
    Ok(BucketCommand::Step {
        round: command.round,
        step,
    })
}

pub(super) fn encode_record(bucket: &BucketImage) -> pb::BucketRecord {
    pb::BucketRecord {
        begun: bucket.has_begun,
        round: bucket.round,
        names: names_to(&bucket.names),
        complete: bucket.complete.as_ref().map(summary_to),
        origin: bucket.origin.map(point_name_to),
        notices: names_to(&bucket.notices),
        trial: bucket.is_trial,
        stop: bucket.stop.map_or(0, |stop| stop as u32),
        awaited: broker_numbers(&bucket.awaited),
        error: bucket.error.clone(),
        purged_partitions: bucket.purged_partitions,
        purged_topics: topics_to(&bucket.purged_topics),
        spared_topics: topics_to(&bucket.spared_topics),
        claimed_round: bucket.claimed_round,
        retention_rests: bucket.retention_rests,
        ancestor_id: bucket.ancestor.map(|id| id.as_bytes().to_vec().into()),
        sweep: Some(sweep_to(&bucket.sweep)),
    }
}

pub(super) fn decode_record(record: pb::BucketRecord) -> Result<BucketImage, DecodeError> {
    Ok(BucketImage {
        has_begun: record.begun,
        round: record.round,
        names: names_from(&record.names)?,
        complete: record.complete.map(summary_from).transpose()?,
        origin: record.origin.as_ref().map(point_name_from).transpose()?,
        notices: names_from(&record.notices)?,
        is_trial: record.trial,
        stop: stop_from(record.stop)?,
        awaited: broker_ids(record.awaited)?,
        error: record.error,
        purged_partitions: record.purged_partitions,
        purged_topics: topics_from(&record.purged_topics)?,
        spared_topics: topics_from(&record.spared_topics)?,
        claimed_round: record.claimed_round,
        retention_rests: record.retention_rests,
        ancestor: record
            .ancestor_id
            .as_ref()
            .map(|id| uuid!(ClusterId, id[..], "cluster id"))
            .transpose()?,
        sweep: sweep_from(&record.sweep.unwrap_or_default())?,
    })
}

fn point_name_to(name: PointName) -> pb::PointName {
    pb::PointName {
        cluster_id: name.cluster.as_bytes().to_vec().into(),
        round: name.round,
        random: name.random,
    }
}

fn point_name_from(name: &pb::PointName) -> Result<PointName, DecodeError> {
    Ok(PointName {
        cluster: uuid!(ClusterId, name.cluster_id, "cluster id")?,
        round: name.round,
        random: name.random,
    })
}

fn names_to(names: &[PointName]) -> Vec<pb::PointName> {
    names.iter().copied().map(point_name_to).collect()
}

fn names_from(names: &[pb::PointName]) -> Result<Vec<PointName>, DecodeError> {
    names.iter().map(point_name_from).collect()
}

fn stop_from(number: u32) -> Result<Option<Stop>, DecodeError> {
    let stop = Stop::from_number(number).ok_or(DecodeError::Field("state of the bucket"));
    (number != 0).then_some(stop).transpose()
}

fn summary_to(point: &PointSummary) -> pb::PointSummary {
    let behind = point.behind.examples.iter();
    pb::PointSummary {
        name: Some(point_name_to(point.name)),
        cut_ms: point.cut_ms,
        pack_bytes: point.pack_bytes,
        behind_count: point.behind.count,
        behind: behind.map(|(id, lag)| example_to(*id, *lag as u32)).collect(),
        oldest_ms: point.oldest_ms,
        neighbour_id: point.neighbour.map(|id| id.as_bytes().to_vec().into()),
    }
}

fn summary_from(point: pb::PointSummary) -> Result<PointSummary, DecodeError> {
    let behind = point.behind.iter().map(|example| {
        let lag = Lag::from_number(example.lag).ok_or(DecodeError::Field("state of a row"))?;
        Ok((example_from(example)?, lag))
    });
    let neighbour = point
        .neighbour_id
        .as_ref()
        .map(|id| uuid!(ClusterId, id[..], "cluster id"));
    Ok(PointSummary {
        oldest_ms: point.oldest_ms,
        neighbour: neighbour.transpose()?,
        name: point_name_from(&point.name.unwrap_or_default())?,
        cut_ms: point.cut_ms,
        pack_bytes: point.pack_bytes,
        behind: Sample {
            count: point.behind_count,
            examples: behind.collect::<Result<_, DecodeError>>()?,
        },
    })
}

fn sweep_to(sweep: &SweepReport) -> pb::SweepReport {
    let unknown = sweep.unknown.examples.iter();
    pb::SweepReport {
        error: sweep.error.clone(),
        erased_partitions: sweep.erased_partitions,
        erased_before: sweep.erased_before.0,
        scrubbed_round: sweep.scrubbed_round,
        audited_claim: sweep.audited_claim,
        missing_count: sweep.missing.count,
        missing: sweep
            .missing
            .examples
            .iter()
            .map(|id| example_to(*id, 0))
            .collect(),
        unknown_count: sweep.unknown.count,
        unknown_topic_ids: unknown.map(|id| id.as_bytes().to_vec().into()).collect(),
    }
}

fn sweep_from(sweep: &pb::SweepReport) -> Result<SweepReport, DecodeError> {
    let unknown = sweep
        .unknown_topic_ids
        .iter()
        .map(|id| uuid!(TopicId, id[..], "topic id"));
    Ok(SweepReport {
        error: sweep.error.clone(),
        erased_partitions: sweep.erased_partitions,
        erased_before: MetadataIndex(sweep.erased_before),
        scrubbed_round: sweep.scrubbed_round,
        audited_claim: sweep.audited_claim,
        missing: Sample {
            count: sweep.missing_count,
            examples: sweep.missing.iter().map(example_from).collect::<Result<_, _>>()?,
        },
        unknown: Sample {
            count: sweep.unknown_count,
            examples: unknown.collect::<Result<_, _>>()?,
        },
    })
}

fn example_to(id: TopicIdPartition, lag: u32) -> pb::PartitionExample {
    pb::PartitionExample {
        topic_id: id.topic_id.as_bytes().to_vec().into(),
        partition: id.partition.0,
        lag,
    }
}

fn example_from(example: &pb::PartitionExample) -> Result<TopicIdPartition, DecodeError> {
    Ok(TopicIdPartition {
        topic_id: uuid!(TopicId, example.topic_id, "topic id")?,
        partition: PartitionIndex(example.partition),
    })
}
