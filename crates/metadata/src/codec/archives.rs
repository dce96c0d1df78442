//! Encoding of archives, and of the command that changes them.

use tidelog_cluster::archives::{
    AlterArchives, ArchiveEdit, ArchiveEntry, ArchivesOutcome, Generation, SegmentRun,
};
use tidelog_cluster::ids::BrokerIncarnation;
use tidelog_proto::storage::v1 as pb;
use tidelog_proto::storage::v1::alter_archives_command::{self as command, entry::Edit};
use tidelog_types::archive::{Archive, Extent, SegmentName, SegmentRef};
use tidelog_types::{BrokerEpoch, LeaderEpoch, Offset, TopicIdPartition};

use super::moves::partition_from;
use super::{DecodeError, broker_id, uuid};

pub fn encode_record(partition: TopicIdPartition, archive: &Archive) -> pb::ArchiveRecord {
    pb::ArchiveRecord {
        topic_id: partition.topic_id.as_bytes().to_vec().into(),
        partition: partition.partition.0,
        generation: archive.generation,
        start: archive.start.0,
        end: archive.end.0,
        newest: archive.newest.map(encode_segment),
        last_epoch: archive.last_epoch.map(|epoch| epoch.0),
        start_position: archive.start_position,
        end_position: archive.end_position,
        is_evictable: archive.is_evictable,
        clean_end: archive.clean_end.0,
        next_generation: archive.next_generation,
        was_compacted: archive.was_compacted,
    }
}

pub fn decode_record(record: &pb::ArchiveRecord) -> Result<(TopicIdPartition, Archive), DecodeError> {
    if record.start > record.end {
        return Err(DecodeError::Field("archive's start"));
    }
    let archive = Archive {
        generation: record.generation,
        start: Offset(record.start),
        end: Offset(record.end),
        newest: record.newest.as_ref().map(decode_segment).transpose()?,
        last_epoch: record.last_epoch.map(LeaderEpoch),
        start_position: record.start_position,
        end_position: record.end_position,
        is_evictable: record.is_evictable,
        clean_end: Offset(record.clean_end),
        next_generation: record.next_generation,
        was_compacted: record.was_compacted,
    };
    Ok((partition_from(&record.topic_id, record.partition)?, archive))
}

pub(super) fn encode_command(alter: &AlterArchives) -> pb::AlterArchivesCommand {
    pb::AlterArchivesCommand {
        broker: alter.broker.broker.get(),
        broker_epoch: alter.broker.epoch.0,
        entries: alter.entries.iter().map(encode_entry).collect(),
    }
}

pub(super) fn decode_command(alter: pb::AlterArchivesCommand) -> Result<AlterArchives, DecodeError> {
    Ok(AlterArchives {
        broker: BrokerIncarnation {
            broker: broker_id(alter.broker)?,
            epoch: BrokerEpoch(alter.broker_epoch),
        },
        entries: alter
            .entries
            .into_iter()
            .map(decode_entry)
            .collect::<Result<_, _>>()?,
    })
}

pub(super) fn encode_outcome(outcome: ArchivesOutcome) -> pb::ArchivesOutcome {
    pb::ArchivesOutcome {
        accepted: outcome.accepted,
    }
}

pub(super) fn decode_outcome(outcome: pb::ArchivesOutcome) -> ArchivesOutcome {
    ArchivesOutcome {
        accepted: outcome.accepted,
    }
}

fn encode_entry(entry: &ArchiveEntry) -> command::Entry {
    let edit = match entry.edit {
        ArchiveEdit::Extend(run) => Edit::Extend(encode_run(run)),
        ArchiveEdit::Trim(start) => Edit::Trim(start.0),
        ArchiveEdit::AdoptStart(start) => Edit::AdoptStart(start.0),
        ArchiveEdit::StartPosition(position) => Edit::StartPosition(position),
        ArchiveEdit::AllowEviction => Edit::AllowEviction(true),
        ArchiveEdit::BeginGeneration => Edit::BeginGeneration(true),
        ArchiveEdit::AbandonGeneration => Edit::AbandonGeneration(true),
        ArchiveEdit::SwapGeneration(new) => Edit::SwapGeneration(command::Generation {
            number: new.number,
            segments: new.segments.map(encode_run),
            clean_end: new.clean_end.0,
        }),
        ArchiveEdit::Mend(number, run) => Edit::Mend(command::Generation {
            number,
            segments: Some(encode_run(run)),
            clean_end: 0,
        }),
    };
    command::Entry {
        topic_id: entry.partition.topic_id.as_bytes().to_vec().into(),
        partition: entry.partition.partition.0,
        leader_epoch: entry.leader_epoch.0,
        generation: entry.generation,
        edit: Some(edit),
    }
}

fn decode_entry(entry: command::Entry) -> Result<ArchiveEntry, DecodeError> {
    let edit = match entry.edit.ok_or(DecodeError::Field("archive's change"))? {
        Edit::Extend(run) => ArchiveEdit::Extend(decode_run(run)?),
        Edit::Trim(start) => ArchiveEdit::Trim(Offset(start)),
        Edit::AdoptStart(start) => ArchiveEdit::AdoptStart(Offset(start)),
        Edit::StartPosition(position) => ArchiveEdit::StartPosition(position),
        Edit::AllowEviction(_) => ArchiveEdit::AllowEviction,
        Edit::BeginGeneration(_) => ArchiveEdit::BeginGeneration,
        Edit::AbandonGeneration(_) => ArchiveEdit::AbandonGeneration,
        Edit::SwapGeneration(new) => ArchiveEdit::SwapGeneration(Generation {
            number: new.number,
            segments: new.segments.map(decode_run).transpose()?,
            clean_end: Offset(new.clean_end),
        }),
        Edit::Mend(new) => {
            let run = new.segments.ok_or(DecodeError::Field("archive's segments"))?;
            ArchiveEdit::Mend(new.number, decode_run(run)?)
        }
    };
    Ok(ArchiveEntry {
        partition: partition_from(&entry.topic_id, entry.partition)?,
        leader_epoch: LeaderEpoch(entry.leader_epoch),
        generation: entry.generation,
        edit,
    })
}

fn encode_run(run: SegmentRun) -> command::Run {
    command::Run {
        from: run.from.0,
        newest: Some(encode_segment(run.newest)),
        last_epoch: run.last_epoch.0,
        end_position: run.end_position,
    }
}

fn decode_run(run: command::Run) -> Result<SegmentRun, DecodeError> {
    Ok(SegmentRun {
        from: Offset(run.from),
        newest: decode_segment(&run.newest.ok_or(DecodeError::Field("segment"))?)?,
        last_epoch: LeaderEpoch(run.last_epoch),
        end_position: run.end_position,
    })
}

fn encode_segment(SegmentRef { name, footer }: SegmentRef) -> pb::ArchivedSegment {
    pb::ArchivedSegment {
        cluster_id: name.cluster.as_bytes().to_vec().into(),
        generation: name.generation,
        end: name.end.0,
        random: name.random,
        footer_at: footer.at,
        footer_bytes: footer.size_bytes,
        footer_crc: footer.crc,
    }
}

fn decode_segment(segment: &pb::ArchivedSegment) -> Result<SegmentRef, DecodeError> {
    Ok(SegmentRef {
        name: SegmentName {
            cluster: uuid!(ClusterId, segment.cluster_id, "cluster id")?,
            generation: segment.generation,
            end: Offset(segment.end),
            random: segment.random,
        },
        footer: Extent {
            at: segment.footer_at,
            size_bytes: segment.footer_bytes,
            crc: segment.footer_crc,
        },
    })
}
