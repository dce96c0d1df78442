//! Makes Tidelog's groups follow the source: up, down and deleted. The first member or other commit
//! at Tidelog takes a group over for good. Its coordinator knows that, because it marks the offsets
//! that are copies.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tidelog_client::Admin;
use tidelog_client::admin::v1::DescribeGroupResponse;
use tidelog_toolkit::admin::AdminExt as _;
use tidelog_toolkit::lag::commits_of;
use tidelog_types::{ErrorCode, Printable};

use crate::rounds::{Commits, Offsets, Round, Rounds};

const MAX_CONCURRENT: usize = 16;

/// The groups of the last round that was reached.
#[derive(Default)]
pub(crate) struct Groups {
    /// The number of groups with offsets that follow the source.
    pub(crate) copied_count: usize,
    pub(crate) failures: BTreeMap<String, String>,
    taken: BTreeMap<String, Doubts>,
}

/// The reasons to warn of a group that is taken over.
#[derive(Debug, Clone, Copy, Default)]
struct Doubts {
    /// It has no members, and is further at Tidelog than at the source.
    is_ahead: bool,
    /// It has changed at the source since.
    has_twin: bool,
}

impl Groups {
    /// Stores a round's offsets.
    pub(crate) async fn store(&mut self, admin: &Admin, rounds: &mut Rounds, round: &Round) {
        // After a failure, all groups count as unknown, which only costs calls.
        let listed = admin.list_groups().await.into_iter().flat_map(|all| all.groups);
        let members: BTreeMap<_, _> = listed.map(|group| (group.group_id, group.members)).collect();
        rounds.review(round, |group| members.contains_key(group));
        let copied: BTreeMap<_, _> = round
            .groups
            .iter()
            .map(|(group, own)| (group, round.copied(own)))
            .collect();
        let due = copied
            .iter()
            .filter(|(group, own)| rounds.is_due(group, own, round.began));
        let one = async |(group, own): (&&String, &Commits)| {
            (String::clone(group), follow(admin, group, own, round).await)
        };
        let results: Vec<_> = stream::iter(due)
            .map(one)
            .buffer_unordered(MAX_CONCURRENT)
            .collect()
            .await;
        self.failures.clear();
        for (group, result) in results {
            let (own, before) = (&copied[&group], self.taken.get(&group).copied());
            match result {
                Ok(None) => drop(self.taken.remove(&group)),
                Ok(Some(is_ahead)) => {
                    let has_twin = rounds.has_moved(&group, own) || before.is_some_and(|old| old.has_twin);
                    self.taken.insert(group.clone(), Doubts { is_ahead, has_twin });
                }
                Err(error) => {
                    rounds.note_failed(&group);
                    self.failures.insert(
                        group,
                        format!("{error}; if that lasts, leave the group out with --groups"),
                    );
                    continue;
                }
            }
            rounds.note_handled(&group, own.clone(), round.began);
        }
        self.taken.retain(|group, doubts| {
            doubts.is_ahead &= members.get(group).is_none_or(|count| *count == 0);
            copied.get(group).is_some_and(|own| !own.is_empty())
        });
        let following = copied
            .iter()
            .filter(|(group, own)| !own.is_empty() && !self.taken.contains_key(**group));
        self.copied_count = following.count();
    }

    pub(crate) fn problems(&self) -> impl Iterator<Item = String> {
        let failures = self
            .failures
            .iter()
            .map(|(group, problem)| (group, problem.as_str()));
        let doubts = self.taken.iter().filter_map(|(group, doubts)| {
            let problem = if doubts.has_twin {
                "it has moved to Tidelog, so its later commits at the source are not copied; stop its consumers there \
                 and delete it there, or delete it at Tidelog to follow the source again"
            } else {
                "it is further at Tidelog than at the source, and would skip records; unless it has moved, delete it \
                 at Tidelog"
            };
            (doubts.has_twin || doubts.is_ahead).then_some((group, problem))
        });
        failures
            .chain(doubts)
            .map(|(group, problem)| format!("group {}: {problem}", Printable(group)))
    }
}

async fn describe(admin: &Admin, group: &str) -> Result<DescribeGroupResponse> {
    match admin.tools().describe_group(group).await {
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {
            Ok(DescribeGroupResponse::default())
        }
        described => Ok(described?),
    }
}

fn is_taken(group: &DescribeGroupResponse) -> bool {
    group.group_epoch > 0 || !group.members.is_empty() || group.offsets.iter().any(|one| !one.is_copy)
}

/// Gives a group these offsets. If it is taken over, returns whether it is ahead of them instead.
async fn follow(admin: &Admin, group: &str, source: &Commits, round: &Round) -> Result<Option<bool>> {
    let described = describe(admin, group).await?;
    let here: Offsets = commits_of(&described).collect();
    if is_taken(&described) {
        if let Some((partition, (offset, _))) = source
            .iter()
            .find(|(partition, _)| !here.contains_key(*partition))
        {
            bail!(
                "it is in use at Tidelog, but lacks the source's offset {offset} in {partition}, so it may skip \
                 records; set that with `tidelog group reset-offsets`, or delete the group at Tidelog"
            );
        }
        return Ok(Some(
            source
                .iter()
                .any(|(partition, (offset, _))| here.get(partition) > Some(offset)),
        ));
    }
    // The offsets of a topic that the source has deleted stay.
    let partitions: BTreeSet<_> = source.keys().chain(here.keys()).collect();
    let change = |partition| {
        let (topic_id, _) = round.targets.get(partition)?;
        Some((Clone::clone(partition), *topic_id, source.get(partition).cloned()))
    };
    let changes: Vec<_> = partitions.into_iter().filter_map(change).collect();
    if source.is_empty() && !here.is_empty() && changes.len() == here.len() {
        admin.delete_group(group).await?;
    } else {
        admin.tools().commit_copied_offsets(group, changes).await?;
    }
    Ok(None)
}

/// Returns the wanted groups that still follow a source in one of these topics.
pub(crate) async fn following(
    admin: &Admin,
    is_wanted: impl Fn(&str) -> bool,
    is_copy: impl Fn(&str) -> bool,
) -> Result<BTreeSet<String>> {
    let listed = admin.list_groups().await?.groups.into_iter();
    let idle = listed.filter(|group| group.members == 0 && is_wanted(&group.group_id));
    let described = stream::iter(idle).map(|group| async move { describe(admin, &group.group_id).await });
    let follows =
        |own: &DescribeGroupResponse| !is_taken(own) && own.offsets.iter().any(|one| is_copy(&one.topic));
    let name = |own| std::future::ready(Ok(follows(&own).then_some(own.group_id)));
    described
        .buffer_unordered(MAX_CONCURRENT)
        .try_filter_map(name)
        .try_collect()
        .await
}
