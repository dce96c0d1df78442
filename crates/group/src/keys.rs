//! Ordered keys of the state, and the latest records for each key.

use tidelog_types::{GroupId, TopicIdPartition, TopicName};

use crate::ids::MemberId;
use crate::pending::Place;
use crate::record::Record;
use crate::state::{State, next};

/// Key of a piece of group state. Snapshots copy the state in key order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    group: GroupId,
    part: Part,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    /// The group as a whole.
    Whole,
    /// A member's metadata, target assignment and current assignment.
    Member(MemberId),
    Offset(TopicIdPartition),
    Pending(Place),
    Topic(TopicName),
}

impl State {
    /// Returns the records of the keys after `after`, up to about `bytes` as measured by
    /// [`Record::size_bytes`]. Also returns the last key copied, or `None` if no keys remain.
    pub(crate) fn copy(&self, after: Option<&Key>, bytes: usize) -> (Vec<Record>, Option<Key>) {
        let (mut records, mut copied_bytes, mut at) = (Vec::new(), 0, after.cloned());
        while copied_bytes < bytes || records.is_empty() {
            at = self.key_after(at.as_ref());
            let Some(key) = &at else {
                return (records, None);
            };
            let first = records.len();
            self.copy_key(key, &mut records);
            copied_bytes += records[first..].iter().map(Record::size_bytes).sum::<usize>();
        }
        (records, at)
    }

    fn key_after(&self, after: Option<&Key>) -> Option<Key> {
        let Some(Key { group, part }) = after else {
            return self.first_key_after(None);
        };
        let member = match part {
            Part::Whole => self.member_after(group, None),
            Part::Member(member) => self.member_after(group, Some(member)),
            Part::Offset(_) | Part::Pending(_) | Part::Topic(_) => None,
        };
        let offset = || match part {
            Part::Offset(partition) => self.offset_after(group, Some(partition)),
            Part::Whole | Part::Member(_) => self.offset_after(group, None),
            Part::Pending(_) | Part::Topic(_) => None,
        };
        let pending = || match part {
            Part::Pending(place) => self.pending().place_after(group, Some(*place)),
            Part::Topic(_) => None,
            _ => self.pending().place_after(group, None),
        };
        let topic = || {
            let after = if let Part::Topic(name) = part {
                Some(name)
            } else {
                None
            };
            next(self.uses_by_group().get(group)?, after).cloned()
        };
        let part = member.map(Part::Member).or_else(|| offset().map(Part::Offset));
        let part = part.or_else(|| pending().map(Part::Pending));
        let part = part.or_else(|| topic().map(Part::Topic));
        part.map(|part| Key {
            group: group.clone(),
            part,
        })
        .or_else(|| self.first_key_after(Some(group)))
    }

    fn first_key_after(&self, group: Option<&GroupId>) -> Option<Key> {
        let known = next(self.groups_by_id(), group);
        let with_offsets = next(self.offsets_by_group(), group);
        let with_pending = self.pending().group_after(group);
        let group = [
            known,
            with_offsets,
            with_pending,
            next(self.uses_by_group(), group),
        ]
        .into_iter()
        .flatten()
        .min()?
        .clone();
        Some(Key {
            group,
            part: Part::Whole,
        })
    }

    fn member_after(&self, group: &GroupId, member: Option<&MemberId>) -> Option<MemberId> {
        self.group(group)?.member_after(member).cloned()
    }

    fn offset_after(
        &self,
        group: &GroupId,
        partition: Option<&TopicIdPartition>,
    ) -> Option<TopicIdPartition> {
        next(self.offsets_by_group().get(group)?, partition).copied()
    }

    fn copy_key(&self, key: &Key, records: &mut Vec<Record>) {
        let group = &key.group;
        match &key.part {
            Part::Whole => {
                let known = self.group(group).into_iter();
                records.extend(known.flat_map(|known| known.copy_whole(group)));
                records.extend(self.shares().creator(group).map(|user| Record::Creator {
                    group: group.clone(),
                    value: Some(user.clone()),
                }));
            }
            Part::Member(member) => {
                records.extend(
                    self.group(group)
                        .into_iter()
                        .flat_map(|known| known.copy_member(group, member)),
                );
            }
            &Part::Pending((partition, producer)) => records.push(Record::Pending {
                group: group.clone(),
                partition,
                producer,
                value: self.pending().get(group, (partition, producer)).cloned(),
            }),
            Part::Topic(topic) => records.push(Record::Topic {
                group: group.clone(),
                topic: topic.clone(),
                value: self.topic_use(group, topic).cloned(),
            }),
            Part::Offset(partition) => {
                let offset = self.offset(group, *partition).cloned();
                records.extend(offset.map(|value| Record::Offset {
                    group: group.clone(),
                    partition: *partition,
                    value: Some(value),
                }));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::tests::{group_id, member_id, p, set};
    use crate::{CommittedOffset, CurrentAssignment, GroupEpoch, GroupValue, MemberEpoch};

    fn offset(group: &str, partition: u32) -> Record {
        Record::Offset {
            group: group.parse().unwrap(),
            partition: p(1, partition),
            value: Some(CommittedOffset {
                offset: tidelog_types::Offset(7),
                committed_ms: 1,
                ..CommittedOffset::default()
            }),
        }
    }

    fn current(member: u8, partition: u32) -> Record {
        Record::Current {
            group: group_id(),
            member: member_id(member),
            value: Some(Arc::new(CurrentAssignment {
                epoch: MemberEpoch(3),
                assigned: Arc::new(set(&[p(1, partition)])),
                ..CurrentAssignment::default()
            })),
        }
    }

    #[test]
    fn state_is_copied_in_chunks_in_key_order() {
        let whole = |group: &str| Record::Group {
            group: group.parse().unwrap(),
            value: Some(GroupValue {
                epoch: GroupEpoch(3),
                assignor: crate::AssignorName::Uniform,
                empty_since_ms: None,
                is_assignment_due: false,
                created_ms: 0,
            }),
        };
        let records = [
            offset("a", 2),
            whole("g"),
            current(1, 5),
            current(2, 6),
            offset("g", 1),
            offset("g", 5),
            whole("h"),
        ];
        let mut state = State::default();
        for record in records.iter().rev() {
            state.replay(record);
        }
        assert_eq!(state.copy(None, usize::MAX), (records.to_vec(), None), "at once");

        let (mut copied, mut after) = (Vec::new(), None);
        loop {
            let (part, last) = state.copy(after.as_ref(), 1);
            assert!(part.len() <= 1, "{part:?}");
            copied.extend(part);
            if last.is_none() {
                break;
            }
            after = last;
        }
        assert_eq!(copied, records);
        assert_eq!(State::default().copy(None, 1), (Vec::new(), None));
    }
}
