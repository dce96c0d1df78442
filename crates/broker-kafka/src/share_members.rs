//! The members of share groups that send their heartbeats to this broker.
//!
//! Members share all partitions, so nothing depends on who is a member. The table is not stored: a
//! new coordinator learns of the members by their next heartbeats.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tidelog_fair::{Lease, Limit, Party, Pool, Resources};
use tidelog_group::MemberId;
use tidelog_types::{ErrorCode, GroupId, Refusal, TopicIdPartition, TopicName};
use tokio::time::Instant;

/// Time after which a silent member is forgotten.
const SESSION_TIMEOUT: Duration = Duration::from_secs(45);
const MEMBERS: Limit = Limit {
    name: "share_members",
    unit: "members of share groups",
    capacity: 15_000,
};
/// Number of partitions beyond which each member gets only a part of them.
const MAX_ASSIGNED: usize = 500;

#[derive(Debug, Clone)]
pub(crate) struct Member {
    pub(crate) epoch: i32,
    pub(crate) topics: Arc<[TopicName]>,
    pub(crate) assigned: Arc<[TopicIdPartition]>,
    pub(crate) client_id: Arc<str>,
    pub(crate) host: String,
    pub(crate) seen: Instant,
}

pub(crate) struct ShareMembers {
    table: Mutex<Table>,
    slots: Pool,
}

#[derive(Default)]
struct Table {
    groups: BTreeMap<GroupId, BTreeMap<MemberId, (Member, Lease)>>,
    swept: Option<Instant>,
}

impl ShareMembers {
    pub(crate) fn new(resources: &Resources) -> Self {
        Self {
            table: Mutex::default(),
            slots: resources.pool(MEMBERS),
        }
    }

    /// Returns the table without the members whose sessions are over.
    fn current(&self) -> parking_lot::MutexGuard<'_, Table> {
        let mut table = self.table.lock();
        if table
            .swept
            .is_none_or(|at| at.elapsed() >= Duration::from_secs(1))
        {
            table.groups.retain(|_, members| {
                members.retain(|_, (member, _)| member.seen.elapsed() < SESSION_TIMEOUT);
                !members.is_empty()
            });
            table.swept = Some(Instant::now());
        }
        table
    }

    pub(crate) fn get(&self, group: &GroupId, id: &MemberId) -> Option<Member> {
        Some(self.current().groups.get(group)?.get(id)?.0.clone())
    }

    pub(crate) fn of(&self, group: &GroupId) -> BTreeMap<MemberId, Member> {
        let table = self.current();
        let members = table.groups.get(group).into_iter().flatten();
        members
            .map(|(id, (member, _))| (id.clone(), member.clone()))
            .collect()
    }

    pub(crate) fn is_empty(&self, group: &GroupId) -> bool {
        self.current().groups.get(group).is_none_or(BTreeMap::is_empty)
    }

    pub(crate) fn leave(&self, group: &GroupId, id: &MemberId) {
        self.current()
            .groups
            .get_mut(group)
            .and_then(|members| members.remove(id));
    }

    /// Notes a heartbeat. `member.assigned` has all partitions of its topics. Returns the member
    /// with its part of them, in a higher epoch if that has changed.
    pub(crate) fn note(
        &self,
        party: &Party,
        group: &GroupId,
        id: &MemberId,
        mut member: Member,
    ) -> Result<Member, Refusal> {
        let mut table = self.current();
        let (known, slot) = table
            .groups
            .get_mut(group)
            .and_then(|members| members.remove(id))
            .unzip();
        let slot = slot.or_else(|| self.slots.try_take(party, 1)).ok_or_else(|| {
            self.slots
                .full(party)
                .refusal(ErrorCode::GroupMaxSizeReached)
                .with_advice("use fewer consumers")
        })?;
        let members = table.groups.entry(group.clone()).or_default();
        if member.assigned.len() > MAX_ASSIGNED {
            let peers = members
                .iter()
                .filter(|(_, (peer, _))| peer.topics == member.topics);
            let (before, others) = peers.fold((0, 0), |(before, all), (other, _)| {
                (before + usize::from(other < id), all + 1)
            });
            let parts = member.assigned.len().div_ceil(MAX_ASSIGNED).min(others + 1);
            member.assigned = member
                .assigned
                .iter()
                .skip(before % parts)
                .step_by(parts)
                .copied()
                .collect();
        }
        let is_same = known
            .as_ref()
            .is_some_and(|known| known.assigned == member.assigned);
        let epoch = member.epoch.max(known.map_or(0, |known| known.epoch));
        member.epoch = if is_same {
            epoch
        } else {
            epoch.checked_add(1).unwrap_or(1)
        };
        members.insert(id.clone(), (member.clone(), slot));
        Ok(member)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use tidelog_types::{PartitionIndex, TopicId};

    use super::*;

    fn beat(table: &ShareMembers, id: &str, partitions: u32) -> Member {
        let partition = |index| TopicIdPartition {
            topic_id: TopicId::from_slice(&[1; 16]).unwrap(),
            partition: PartitionIndex(index),
        };
        let member = Member {
            epoch: 0,
            topics: ["orders".parse().unwrap()].into(),
            assigned: (0..partitions).map(partition).collect(),
            client_id: "".into(),
            host: String::new(),
            seen: Instant::now(),
        };
        table
            .note(
                &Party::Brokers,
                &"payment".parse().unwrap(),
                &id.parse().unwrap(),
                member,
            )
            .unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn many_partitions_are_divided_and_all_stay_assigned() {
        let table = ShareMembers::new(&Resources::default());
        assert_eq!(beat(&table, "a", 1000).assigned.len(), 1000);
        let members = ["b", "c", "a", "b", "c"].map(|id| beat(&table, id, 1000));
        let covered: BTreeSet<_> = members[2..]
            .iter()
            .flat_map(|member| member.assigned.iter())
            .collect();
        assert_eq!(
            (covered.len(), members[2].assigned.len(), members[2].epoch),
            (1000, 500, 2)
        );
        tokio::time::advance(SESSION_TIMEOUT).await;
        assert_eq!(beat(&table, "a", 1000).assigned.len(), 1000);
        assert_eq!([beat(&table, "b", 6).epoch, beat(&table, "b", 6).epoch], [1, 1]);
    }
}
