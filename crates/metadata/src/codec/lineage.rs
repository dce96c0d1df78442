//! Encoding of a cluster's recoveries, and of the survivors' reports.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_cluster::MetadataIndex;
use tidelog_cluster::lineage::{Generation, Lineage, LogCopy, LogRemains, LogReport};
use tidelog_proto::storage::v1 as pb;
use tidelog_types::limits::MAX_PARTITIONS_PER_TOPIC;
use tidelog_types::{BrokerId, LeaderEpoch, Offset, PartitionIndex, TopicIdPartition};

use super::{DecodeError, broker_id, broker_ids, optional_broker, uuid};

type Logs = BTreeMap<TopicIdPartition, LogRemains>;

pub(super) fn report_to(report: &LogReport) -> pb::ReportLogsCommand {
    pb::ReportLogsCommand {
        broker_id: report.broker.get(),
        directory_id: report.directory.as_bytes().to_vec().into(),
        logs: logs_to(&report.logs),
        last: report.is_last,
    }
}

pub(super) fn report_from(report: pb::ReportLogsCommand) -> Result<LogReport, DecodeError> {
    let (broker, logs) = (broker_id(report.broker_id)?, logs_from(report.logs)?);
    if logs
        .values()
        .filter_map(|log| log.longest)
        .any(|copy| copy.broker != broker)
    {
        return Err(DecodeError::Field("broker of a reported log"));
    }
    Ok(LogReport {
        broker,
        directory: uuid!(DirectoryId, report.directory_id, "directory id")?,
        logs,
        is_last: report.last,
    })
}

pub(super) fn record_to(lineage: &Lineage) -> pb::LineageRecord {
    let generations = lineage.0.iter().map(|one| pb::lineage_record::Generation {
        cluster_id: one.cluster.as_bytes().to_vec().into(),
        founded_ms: one.founded_ms,
        founded_at: one.founded_at.0,
        awaited: one.awaited.iter().map(|broker| broker.get()).collect(),
        logs: logs_to(&one.logs),
    });
    pb::LineageRecord {
        generations: generations.collect(),
    }
}

pub(super) fn record_from(record: pb::LineageRecord) -> Result<Lineage, DecodeError> {
    let generations = record.generations.into_iter().map(|one| {
        Ok(Arc::new(Generation {
            cluster: uuid!(ClusterId, one.cluster_id, "cluster id")?,
            founded_ms: one.founded_ms,
            founded_at: MetadataIndex(one.founded_at),
            awaited: broker_ids(one.awaited)?.into_iter().collect(),
            logs: logs_from(one.logs)?,
        }))
    });
    generations.collect::<Result<_, _>>().map(Lineage)
}

fn logs_to(logs: &Logs) -> Vec<pb::LogRemains> {
    let encoded = logs.iter().map(|(id, log)| pb::LogRemains {
        topic_id: id.topic_id.as_bytes().to_vec().into(),
        partition: id.partition.0,
        next_offset: log.next.0,
        broker_id: optional_broker(log.longest.map(|copy| copy.broker)),
        leader_epoch: log.longest.and_then(|copy| copy.epoch).map(|epoch| epoch.0),
        end_offset: log.longest.map_or(0, |copy| copy.end.0),
    });
    encoded.collect()
}

fn logs_from(logs: Vec<pb::LogRemains>) -> Result<Logs, DecodeError> {
    let decoded = logs.into_iter().map(|log| {
        if log.partition >= MAX_PARTITIONS_PER_TOPIC {
            return Err(DecodeError::Field("partition of a reported log"));
        }
        let id = TopicIdPartition {
            topic_id: uuid!(TopicId, log.topic_id, "topic id")?,
            partition: PartitionIndex(log.partition),
        };
        let longest = BrokerId::new(log.broker_id).map(|broker| LogCopy {
            broker,
            epoch: log.leader_epoch.map(LeaderEpoch),
            end: Offset(log.end_offset),
        });
        let next = Offset(log.next_offset);
        Ok((id, LogRemains { longest, next }))
    });
    decoded.collect()
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use tidelog_cluster::{Change, Command, census};
    use tidelog_types::{ClusterId, DirectoryId, TopicId};

    use super::*;
    use crate::codec::{command, record};

    #[test]
    fn largest_reports_fit_commands_and_read_back() {
        let broker = BrokerId::new(1000).unwrap();
        let log = |index| {
            let id = TopicIdPartition {
                topic_id: TopicId::from_slice(&[1; 16]).unwrap(),
                partition: PartitionIndex(index),
            };
            let (epoch, end) = (Some(LeaderEpoch(u32::MAX)), Offset::MAX);
            let longest = (index > 0).then_some(LogCopy { broker, epoch, end });
            (id, LogRemains { longest, next: end })
        };
        let logs: Logs = (0..5000).map(log).collect();
        let reports = census::reports(broker, DirectoryId::from_slice(&[2; 16]).unwrap(), logs.clone());
        let parts: Vec<_> = reports.iter().map(|one| (one.logs.len(), one.is_last)).collect();
        assert_eq!(parts, [(3000, false), (2000, true)]);
        for report in reports.into_iter().map(Command::ReportLogs) {
            let bytes = command::to_bytes(&report);
            assert!(bytes.len() < crate::propose::MAX_COMMAND_BYTES);
            assert_eq!(command::from_bytes(&bytes).unwrap(), report);
        }
        let change = Change::Lineage(Lineage(vec![Arc::new(Generation {
            cluster: ClusterId::from_slice(&[3; 16]).unwrap(),
            founded_ms: 4,
            founded_at: MetadataIndex(5),
            awaited: [broker].into(),
            logs,
        })]));
        let read = record::from_message(record::to_message(&change)).unwrap();
        assert_eq!(read, record::StoredRecord::Change(change));
    }

    #[test]
    fn stored_report_and_lineage_are_read() {
        let lines = include_str!("../../fixtures/lineage-v1.hex").lines();
        let lines: Vec<_> = lines.map(|line| hex::decode(line).unwrap()).collect();
        let stored = record::from_message(pb::ClusterRecord::decode(&*lines[1]).unwrap());
        let (Ok(Command::ReportLogs(report)), Ok(record::StoredRecord::Change(Change::Lineage(lineage)))) =
            (command::from_bytes(&lines[0]), stored)
        else {
            panic!("the fixture has a report and a lineage");
        };
        let newest = lineage.unfinished().unwrap();
        assert_eq!(
            (newest.founded_ms, newest.founded_at.0, report.is_last),
            (9, 5, true)
        );
        assert_eq!(newest.logs, report.logs);
        let (id, log) = report.logs.first_key_value().unwrap();
        let copy = LogCopy {
            broker: BrokerId::new(3).unwrap(),
            epoch: Some(LeaderEpoch(4)),
            end: Offset(52),
        };
        assert_eq!((id.partition.0, log.next.0, log.longest), (2, 70, Some(copy)));
        assert!(command::from_bytes(&lines[0][..30]).is_err());
    }
}
