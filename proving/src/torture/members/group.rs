//! State shared by all members of the group, and the recording of their actions in the history.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use parking_lot::Mutex;
use tidelog_client::Client;
use tidelog_history::EventKind;
use tidelog_history::event::{CommitResult, Name, Request};
use tidelog_types::{Offset, TopicIdPartition};

use super::GROUP;
use crate::torture::recorder::Recorder;
use crate::torture::{ByKind, Kind, Topic};

/// The group as its clients see it.
pub(super) struct Group {
    pub(super) recorder: Recorder,
    client: Client,
    topic: Topic,
    delivered: Mutex<DeliveredOffsets>,
}

/// The offsets that were delivered to the group. In the end that must be all of them.
#[derive(Debug, Default)]
struct DeliveredOffsets {
    partitions: BTreeMap<u32, Vec<bool>>,
    by_kind: ByKind,
}

impl DeliveredOffsets {
    fn note(&mut self, kind: Kind, partition: u32, offset: u64) {
        *self.by_kind.entry(kind).or_default() += 1;
        let seen = self.partitions.entry(partition).or_default();
        let at = offset as usize;
        if seen.len() <= at {
            seen.resize(at + 1, false);
        }
        seen[at] = true;
    }

    fn missing(&self, partition: u32, end: u64) -> usize {
        let seen = self.partitions.get(&partition).map_or(&[][..], Vec::as_slice);
        let below = seen.iter().take(end as usize).filter(|seen| **seen).count();
        end as usize - below
    }
}

impl Group {
    pub(super) fn new(client: Client, topic: &Topic, recorder: &Recorder) -> Self {
        Self {
            recorder: recorder.clone(),
            client,
            topic: topic.clone(),
            delivered: Mutex::default(),
        }
    }

    /// Returns the number of records delivered to the group.
    pub(super) fn delivered(&self) -> ByKind {
        self.delivered.lock().by_kind.clone()
    }

    /// Fails unless every record below `ends` was delivered to the group.
    pub(super) fn has_everything(&self, ends: &BTreeMap<u32, u64>) -> Result<()> {
        let delivered = self.delivered.lock();
        for (partition, end) in ends {
            let missing = delivered.missing(*partition, *end);
            ensure!(
                missing == 0,
                "{missing} of {end} records of partition {partition} were not handed out"
            );
        }
        Ok(())
    }

    /// Records that a member received a record.
    pub(super) fn read(&self, member: &Name, kind: Kind, partition: u32, offset: u64) {
        self.delivered.lock().note(kind, partition, offset);
        self.recorder.note(EventKind::Delivered {
            group: GROUP.into(),
            member: member.clone(),
            partition: self.topic.named(partition),
            offset: Offset(offset),
        });
    }

    /// Records that a member was assigned partitions.
    pub(super) fn assigned(&self, member: &Name, partitions: impl IntoIterator<Item = u32>) {
        self.recorder.note(EventKind::Assigned {
            group: GROUP.into(),
            member: member.clone(),
            epoch: None,
            partitions: self.named(partitions),
        });
    }

    /// Records that a member gave up partitions, before it reports that to the coordinator.
    pub(super) fn gave_up(&self, member: &Name, partitions: impl IntoIterator<Item = u32>) {
        self.recorder.note(EventKind::GaveUp {
            group: GROUP.into(),
            member: member.clone(),
            partitions: self.named(partitions),
        });
    }

    /// Records that a member has ended.
    pub(super) fn ended(&self, member: Name) {
        self.recorder.note(EventKind::MemberEnded {
            group: GROUP.into(),
            member,
        });
    }

    /// Runs a commit, and records it per partition. A failed commit may have succeeded for some
    /// partitions.
    pub(super) async fn commit(&self, offsets: &[(u32, u64)], how: impl AsyncFnOnce() -> bool) {
        if offsets.is_empty() {
            return;
        }
        let began: Vec<Request> = offsets
            .iter()
            .map(|(partition, offset)| {
                self.recorder.note_request(|request| EventKind::CommitBegan {
                    request,
                    group: GROUP.into(),
                    partition: self.topic.named(*partition),
                    offset: Some(Offset(*offset)),
                })
            })
            .collect();
        let result = if how().await {
            CommitResult::Acknowledged
        } else {
            CommitResult::Unknown
        };
        for request in began {
            self.recorder.note(EventKind::CommitEnded { request, result });
        }
    }

    /// Fetches and records the committed offsets.
    pub(super) async fn record_committed_offsets(&self) {
        record_committed_offsets(&self.client, &self.topic, &self.recorder).await;
    }

    fn named(&self, partitions: impl IntoIterator<Item = u32>) -> Vec<TopicIdPartition> {
        let partitions = partitions.into_iter();
        partitions.map(|number| self.topic.named(number)).collect()
    }
}

/// Fetches the group's committed offsets, and records the request and the response in the history.
pub async fn record_committed_offsets(client: &Client, topic: &Topic, recorder: &Recorder) {
    let requests: BTreeMap<u32, Request> = topic
        .partitions
        .iter()
        .map(|partition| {
            let number = partition.partition.0;
            let make_event = |request| EventKind::OffsetRequested {
                request,
                group: GROUP.into(),
                partition: topic.named(number),
            };
            (number, recorder.note_request(make_event))
        })
        .collect();
    // Without a response there is nothing to record.
    let Ok(offsets) = client.admin().group_offsets(GROUP).await else {
        return;
    };
    for (number, request) in requests {
        // Until the first commit, a partition's position may be its beginning.
        let committed = offsets
            .iter()
            .find(|committed| committed.partition.partition.0 == number && committed.offset > 0)
            .map(|committed| Offset(committed.offset));
        recorder.note(EventKind::OffsetReturned {
            request,
            offset: committed,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_counts_only_offsets_below_end() {
        let mut delivered = DeliveredOffsets::default();
        delivered.note(Kind::Tidelog, 0, 0);
        delivered.note(Kind::Librdkafka, 0, 3);
        delivered.note(Kind::Librdkafka, 0, 3);
        assert_eq!(delivered.missing(0, 4), 2);
        assert_eq!(delivered.missing(0, 1), 0);
        assert_eq!(delivered.missing(1, 2), 2);
    }
}
