//! Lookup of start offsets: the group's committed offset, or an offset from the leader's log.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::{ErrorCode, Isolation, LeaderEpoch, Offset};
use tokio::time::Instant;

use super::shared::Identity;
use super::slot::{Lookup, Slot, Start};
use super::slots::{CommitMetadata, SlotId, Slots};
use crate::client::Inner;
use crate::error::{Error, Result};
use crate::leaders::request_once;
use crate::offsets::OffsetAt;
use crate::wire::groups::{self as wire, Committer};
use crate::wire::log::{FindOffset, PartitionQuery};
use crate::wire::session::AssignedPartition;

/// Timeout for a lookup.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A partition whose start offset is being looked up.
#[derive(Debug, Clone)]
pub(super) struct LookupTarget {
    pub(super) slot: SlotId,
    pub(super) read: AssignedPartition,
    pub(super) lookup: Lookup,
    pub(super) leader_epoch: Option<LeaderEpoch>,
}

/// The outcome of a lookup.
pub(super) struct LookupResult {
    target: LookupTarget,
    outcome: Result<StartPosition>,
}

/// The start position that a lookup found.
enum StartPosition {
    At(Offset, Option<LeaderEpoch>),
    /// The group's offset, with its metadata.
    Committed(Offset, Option<LeaderEpoch>, String),
    /// The group has no committed offset, so `auto_offset_reset` applies.
    ByResetPolicy,
    /// The group has no committed offset, and the partition was added after the group was created,
    /// or its topic is newer than this member. Reading starts at the log start, so that no record
    /// is skipped.
    AtLogStart,
}

/// Looks up log offsets at the partitions' leaders.
pub(super) async fn look_up_log(
    client: Arc<Inner>,
    targets: Vec<LookupTarget>,
    isolation: Isolation,
) -> Vec<LookupResult> {
    let query = |target: &LookupTarget| PartitionQuery {
        partition: target.read.partition.clone(),
        topic_id: Some(target.read.topic_id),
        leader_epoch: target.leader_epoch,
        operation: match target.lookup {
            Lookup::Log(at) => FindOffset(at, isolation),
            Lookup::Committed => FindOffset(OffsetAt::Latest, isolation),
        },
    };
    let answers = request_once(&client, targets.iter().map(query).collect(), TIMEOUT).await;
    let mut found = Vec::with_capacity(answers.len());
    let by_partition = |target: LookupTarget| (target.read.partition.clone(), target);
    let mut targets: HashMap<_, _> = targets.into_iter().map(by_partition).collect();
    for answer in answers {
        let Some(target) = targets.remove(&answer.partition) else {
            continue;
        };
        if answer.outcome.is_err() {
            client.metadata.request_refresh();
        }
        found.push(LookupResult {
            target,
            outcome: answer.outcome.map_err(|refusal| refusal.error).map(|offset| {
                let epoch = LeaderEpoch(offset.leader_epoch);
                StartPosition::At(Offset(offset.offset), Some(epoch))
            }),
        });
    }
    let unanswered = |target| LookupResult {
        target,
        outcome: Err(crate::wire::malformed("start offset")),
    };
    found.extend(targets.into_values().map(unanswered));
    found
}

/// Fetches the group's committed offsets from the coordinator. The request carries this member's id
/// and epoch.
pub(super) async fn look_up_committed(
    client: Arc<Inner>,
    group: Arc<str>,
    identity: Identity,
    targets: Vec<LookupTarget>,
) -> Vec<LookupResult> {
    let request = async {
        let (address, channel) = client.coordinator_channel(&group, TIMEOUT).await?;
        let partitions = targets.iter().map(|target| target.read.clone()).collect();
        let member = Committer {
            member_id: identity.member_id,
            member_epoch: identity.epoch,
        };
        let call = |channel| wire::offsets(channel, &group, member, &partitions, TIMEOUT);
        let answer = client.metadata.unless_sick(channel, call).await;
        answer.map_err(|refusal| {
            client.coordinator_refused(&group, &address, &refusal);
            refusal.error
        })
    };
    let answer = request.await.map(
        |wire::GroupOffsets {
             committed,
             from_log_start,
         }| {
            let known = committed.into_iter().map(|committed| {
                let epoch = committed.leader_epoch.map(LeaderEpoch);
                (
                    committed.partition,
                    (
                        committed.topic_id,
                        Offset(committed.offset),
                        epoch,
                        committed.metadata,
                    ),
                )
            });
            (known.collect::<HashMap<_, _>>(), from_log_start)
        },
    );
    let find = |target: LookupTarget| {
        let outcome = match &answer {
            Ok((known, from_log_start)) => {
                let committed = known
                    .get(&target.read.partition)
                    .filter(|(id, ..)| id.is_none_or(|id| id == target.read.topic_id));
                Ok(match committed {
                    Some((_, offset, epoch, metadata)) => {
                        StartPosition::Committed(*offset, *epoch, metadata.clone())
                    }
                    None if from_log_start.contains(&target.read.partition) => StartPosition::AtLogStart,
                    None => StartPosition::ByResetPolicy,
                })
            }
            Err(error) => Err(error.clone()),
        };
        LookupResult { target, outcome }
    };
    targets.into_iter().map(find).collect()
}

impl LookupResult {
    pub(super) fn apply(self, slots: &mut Slots, group: Option<&str>, now: Instant) {
        let Self { target, outcome } = self;
        let rewound_to = slots.by_id.get(&target.slot).and_then(|slot| slot.rewound_to);
        let older_topics = slots.older_topics.as_ref();
        let is_new_topic = older_topics.is_some_and(|older| !older.contains(&target.read.topic_id));
        let outcome = match (outcome, rewound_to) {
            (Ok(StartPosition::AtLogStart | StartPosition::ByResetPolicy), Some(start)) => {
                slots.with(target.slot, |slot| {
                    slot.must_commit_start |= slot.start == Start::InFlight(target.lookup);
                });
                Ok(StartPosition::At(start, None))
            }
            (Ok(StartPosition::ByResetPolicy), None) if is_new_topic => Ok(StartPosition::AtLogStart),
            (outcome, _) => outcome,
        };
        match outcome {
            Ok(StartPosition::At(offset, epoch)) => {
                slots.on_lookup_result(target.slot, target.lookup, offset, epoch);
            }
            Ok(StartPosition::Committed(offset, epoch, metadata)) => {
                let is_awaited = |slot: &Slot| slot.start == Start::InFlight(target.lookup);
                let inherits = slots.metadata == CommitMetadata::Ranges
                    && slots.by_id.get(&target.slot).is_some_and(is_awaited);
                slots.on_lookup_result(target.slot, target.lookup, offset, epoch);
                if inherits {
                    slots.with(target.slot, |slot| {
                        slot.marks.inherit(&metadata);
                        slot.committed_metadata = slot.marks.metadata_at(offset);
                    });
                }
            }
            Ok(StartPosition::AtLogStart) => {
                slots.with(target.slot, |slot| {
                    if slot.start == Start::InFlight(target.lookup) {
                        slot.start = Start::Needed(Lookup::Log(OffsetAt::Earliest));
                        slot.must_commit_start = is_new_topic;
                    }
                });
            }
            Ok(StartPosition::ByResetPolicy) => {
                let reset = slots.options.auto_offset_reset;
                slots.with(target.slot, |slot| {
                    if slot.start != Start::InFlight(target.lookup) {
                        return;
                    }
                    match reset.at() {
                        Some(at) => {
                            slot.start = Start::Needed(Lookup::Log(at));
                            slot.must_commit_start = at == OffsetAt::Latest;
                        }
                        None => {
                            slot.start = Start::Known;
                            let group = group.unwrap_or_default();
                            slot.fail(super::errors::nothing_committed(group, &target.read.partition));
                        }
                    }
                });
            }
            Err(error) => refused(slots, target, error, now),
        }
    }
}

fn refused(slots: &mut Slots, target: LookupTarget, error: Error, now: Instant) {
    let options = slots.options.clone();
    slots.with(target.slot, |slot| {
        if slot.start != Start::InFlight(target.lookup) {
            return;
        }
        tracing::debug!(partition = %target.read.partition, %error, "cannot look up the offset at which to start consuming");
        slot.start = Start::Needed(target.lookup);
        match error.code() {
            // Just back off. A fenced member gets the same error on its session stream, and gives
            // up its partitions there.
            Some(ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId) => slot.back_off(now),
            _ => super::errors::handle_refusal(slot, error, &options, now, false),
        }
    });
}
