//! Encoding of mirrors, of their command, and of the marks of their topics.

use std::sync::Arc;

use bytes::Bytes;
use tidelog_cluster::command::{AlterMirror, MirrorEdit};
use tidelog_cluster::configs::MirrorMark;
use tidelog_cluster::mirror::{Mirror, Mirrors, Report};
use tidelog_proto::storage::v1 as pb;
use tidelog_proto::storage::v1::alter_mirror_command::{Edit, Ends, NewTopic, Promotion, Skip, Watch};
use tidelog_types::TopicId;

use super::{DecodeError, topic};

pub(super) fn mark_to(mark: &Arc<MirrorMark>) -> pb::MirrorMarkRecord {
    pb::MirrorMarkRecord {
        mirror: mark.mirror.clone(),
        source_id: id_to(&mark.source_id),
        is_promoted: mark.is_promoted,
        skipped: mark.skipped,
        promoted_ends: mark.promoted_ends.clone(),
    }
}

pub(super) fn mark_from(record: pb::MirrorMarkRecord) -> Result<Arc<MirrorMark>, DecodeError> {
    Ok(Arc::new(MirrorMark {
        source_id: id_from(&record.source_id)?,
        mirror: record.mirror,
        is_promoted: record.is_promoted,
        skipped: record.skipped,
        promoted_ends: record.promoted_ends,
    }))
}

pub(super) fn one_to(mirror: &Mirror) -> pb::MirrorRecord {
    pb::MirrorRecord {
        source_cluster: mirror.source_cluster.clone(),
        epoch: mirror.epoch,
        began_ms: mirror.began_ms,
        report: Some(report_to(&mirror.report)),
        reported_ms: mirror.reported_ms,
        watch_number: mirror.watch_number,
        watched: mirror.watched.iter().map(id_to).collect(),
    }
}

pub(super) fn one_from(mirror: pb::MirrorRecord) -> Result<Mirror, DecodeError> {
    Ok(Mirror {
        watched: ids_from(&mirror.watched)?,
        source_cluster: mirror.source_cluster,
        epoch: mirror.epoch,
        began_ms: mirror.began_ms,
        report: report_from(mirror.report.unwrap_or_default()),
        reported_ms: mirror.reported_ms,
        watch_number: mirror.watch_number,
    })
}

pub(super) fn record_to(mirrors: &Mirrors) -> pb::MirrorsRecord {
    pb::MirrorsRecord {
        mirrors: mirrors
            .iter()
            .map(|(name, mirror)| (name.clone(), one_to(mirror)))
            .collect(),
    }
}

pub(super) fn record_from(record: pb::MirrorsRecord) -> Result<Mirrors, DecodeError> {
    let all = record
        .mirrors
        .into_iter()
        .map(|(name, mirror)| Ok((name, one_from(mirror)?)));
    all.collect::<Result<_, _>>().map(Arc::new)
}

pub(super) fn command_to(alter: &AlterMirror) -> pb::AlterMirrorCommand {
    let (number, edit) = match &alter.edit {
        MirrorEdit::Begin(source) => (0, Edit::Begin(source.clone())),
        MirrorEdit::CreateTopic {
            epoch,
            topic,
            source_id,
        } => {
            let (topic, source_id) = (Some(topic::create_to(topic)), id_to(source_id));
            (*epoch, Edit::CreateTopic(NewTopic { topic, source_id }))
        }
        MirrorEdit::Report { epoch, report } => (*epoch, Edit::Report(report_to(report))),
        MirrorEdit::Watch(topics) => {
            let topic_ids = topics.iter().map(id_to).collect();
            (0, Edit::Watch(Watch { topic_ids }))
        }
        MirrorEdit::Promote {
            watch_number,
            is_forced,
            ends,
        } => {
            let one = |(id, ends): (_, &Vec<u64>)| Ends {
                topic_id: id_to(id),
                ends: ends.clone(),
            };
            let (is_forced, topics) = (*is_forced, ends.iter().map(one).collect());
            (*watch_number, Edit::Promote(Promotion { is_forced, topics }))
        }
        MirrorEdit::Skip { epoch, topic, count } => {
            let (topic_id, count) = (id_to(topic), *count);
            (*epoch, Edit::Skip(Skip { topic_id, count }))
        }
    };
    pb::AlterMirrorCommand {
        name: alter.name.clone(),
        now_ms: alter.now_ms,
        number,
        edit: Some(edit),
    }
}

pub(super) fn command_from(command: pb::AlterMirrorCommand) -> Result<Box<AlterMirror>, DecodeError> {
    let edit = match command.edit.ok_or(DecodeError::Field("mirror's edit"))? {
        Edit::Begin(source) => MirrorEdit::Begin(source),
        Edit::CreateTopic(new) => MirrorEdit::CreateTopic {
            epoch: command.number,
            source_id: id_from(&new.source_id)?,
            topic: topic::create_from(new.topic.unwrap_or_default())?,
        },
        Edit::Report(report) => MirrorEdit::Report {
            epoch: command.number,
            report: report_from(report),
        },
        Edit::Watch(watch) => MirrorEdit::Watch(ids_from(&watch.topic_ids)?),
        Edit::Promote(Promotion { is_forced, topics }) => {
            let ends = topics
                .into_iter()
                .map(|one| Ok((id_from(&one.topic_id)?, one.ends)));
            MirrorEdit::Promote {
                watch_number: command.number,
                is_forced,
                ends: ends.collect::<Result<_, DecodeError>>()?,
            }
        }
        Edit::Skip(skip) => MirrorEdit::Skip {
            epoch: command.number,
            topic: id_from(&skip.topic_id)?,
            count: skip.count,
        },
    };
    Ok(Box::new(AlterMirror {
        name: command.name,
        now_ms: command.now_ms,
        edit,
    }))
}

fn report_to(report: &Report) -> pb::MirrorReportRecord {
    pb::MirrorReportRecord {
        round_ms: report.round_ms,
        lag: report.lag,
        gain: report.gain,
        bytes_per_second: report.bytes_per_second,
        problems: report.problems.clone(),
        watch_number: report.watch_number,
        unsettled: report.unsettled.clone(),
        copies_schemas: report.copies_schemas,
        group_count: report.group_count,
    }
}

fn report_from(record: pb::MirrorReportRecord) -> Report {
    Report {
        round_ms: record.round_ms,
        lag: record.lag,
        gain: record.gain,
        bytes_per_second: record.bytes_per_second,
        problems: record.problems,
        watch_number: record.watch_number,
        unsettled: record.unsettled,
        copies_schemas: record.copies_schemas,
        group_count: record.group_count,
    }
}

fn id_to(id: &TopicId) -> Bytes {
    Bytes::copy_from_slice(id.as_bytes())
}

fn id_from(id: &[u8]) -> Result<TopicId, DecodeError> {
    TopicId::from_slice(id).ok_or(DecodeError::Field("topic id"))
}

fn ids_from(ids: &[Bytes]) -> Result<Vec<TopicId>, DecodeError> {
    ids.iter().map(|id| id_from(id)).collect()
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use tidelog_cluster::Command;

    use super::*;
    use crate::codec::command;

    #[test]
    fn mirrors_and_their_edits_keep_their_meaning() {
        let id = TopicId::from_slice(&[1; 16]).unwrap();
        let report = Report {
            round_ms: Some(1),
            lag: 2,
            gain: 3,
            bytes_per_second: 4,
            problems: vec!["late".to_owned()],
            watch_number: 5,
            unsettled: Some("busy".to_owned()),
            copies_schemas: true,
            group_count: 0,
        };
        let mirror = Mirror {
            source_cluster: "kafka".to_owned(),
            epoch: 6,
            began_ms: 10,
            report: report.clone(),
            reported_ms: 7,
            watch_number: 8,
            watched: vec![id],
        };
        let all = Mirrors::new([("old".to_owned(), mirror)].into());
        assert_eq!(record_from(record_to(&all)).unwrap(), all);
        let mark = Arc::new(MirrorMark {
            mirror: "old".to_owned(),
            source_id: id,
            is_promoted: true,
            skipped: 11,
            promoted_ends: vec![12, 13],
        });
        assert_eq!(mark_from(mark_to(&mark)).unwrap(), mark);
        let mut stored = vec![record_to(&all).encode_to_vec(), mark_to(&mark).encode_to_vec()];
        for edit in [
            MirrorEdit::Begin("kafka".to_owned()),
            MirrorEdit::Report { epoch: 6, report },
            MirrorEdit::Watch(vec![id]),
            MirrorEdit::Promote {
                watch_number: 8,
                is_forced: true,
                ends: [(id, vec![12, 13])].into(),
            },
            MirrorEdit::Skip {
                epoch: 6,
                topic: id,
                count: 11,
            },
        ] {
            let alter = Command::AlterMirror(Box::new(AlterMirror {
                name: "old".to_owned(),
                now_ms: 9,
                edit,
            }));
            let bytes = command::to_bytes(&alter);
            assert_eq!(command::from_bytes(&bytes).unwrap(), alter);
            assert!(command::from_bytes(&bytes[..bytes.len() - 1]).is_err());
            stored.push(bytes);
        }
        let lines: Vec<_> = stored.iter().map(hex::encode).collect();
        assert_eq!(
            lines.join("\n"),
            include_str!("../../fixtures/mirrors-v1.hex").trim()
        );
    }
}
