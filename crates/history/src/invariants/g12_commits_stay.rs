//! G12: each committed offset behaves like an atomic (linearizable) register.
//!
//! Deleting a group counts as committing "no offset" for each of its partitions.
//!
//! Each commit takes effect at some moment after it began. An acknowledged commit takes effect
//! before its acknowledgement. A commit with unknown outcome may take effect at any time, or never.
//!
//! An offset fetch is wrong if every commit of the returned offset was certainly overwritten before
//! the fetch was sent. Commit A is certainly overwritten if a commit B began after A took effect,
//! and B took effect before the fetch was sent. So the check only needs to remember two things:
//!
//! 1. The latest start time among the commits that have certainly taken effect.
//! 2. For each offset, the latest moment at which a commit of that offset may have taken effect.
//!
//! Two commits of the same offset are indistinguishable, and the check does not try to separate
//! them.

use tidelog_types::{Offset, TopicIdPartition};

use super::{Check, Moment, Verdict};
use crate::event::{CommitResult, EventKind, Name, Request};
use crate::hash::Map;
use crate::world::World;

#[derive(Default)]
pub(super) struct CommitsStay {
    registers: Map<(Name, TopicIdPartition), Register>,
    commits: Map<Request, Commit>,
    query: Map<Request, OffsetQuery>,
}

/// The known state of one group's committed offset for one partition.
#[derive(Default)]
struct Register {
    /// Event index of the latest start among the commits that have certainly taken effect. Any
    /// commit that took effect before this index has been overwritten.
    overwritten_before: Option<usize>,
    /// The commits by committed offset. The key `None` means no offset.
    offsets: Map<Option<Offset>, Candidates>,
}

/// All commits that wrote the same offset value.
#[derive(Default)]
struct Candidates {
    /// Index of the latest event by which one of these commits is known to have taken effect.
    effective_by: Option<usize>,
    /// Commits that may still take effect.
    open: Vec<Request>,
}

struct Commit {
    key: (Name, TopicIdPartition),
    offset: Option<Offset>,
    began: usize,
    /// Index of the `OffsetReturned` event that proved that this commit took effect.
    proven_by: Option<usize>,
}

struct OffsetQuery {
    key: (Name, TopicIdPartition),
    /// An event index. Any commit that took effect before this index had already been overwritten
    /// when this request was sent.
    overwritten_before: Option<usize>,
}

impl Check for CommitsStay {
    fn before(&mut self, moment: &Moment<'_>, _world: &World) -> Verdict {
        match moment.kind {
            EventKind::CommitBegan {
                request,
                group,
                partition,
                offset,
            } => {
                let key = (Name::clone(group), *partition);
                let register = self.registers.entry(key.clone()).or_default();
                register.offsets.entry(*offset).or_default().open.push(*request);
                let commit = Commit {
                    key,
                    offset: *offset,
                    began: moment.position,
                    proven_by: None,
                };
                self.commits.insert(*request, commit);
                Ok(())
            }
            EventKind::CommitEnded { request, result } => self.ended(*request, *result, moment.position),
            EventKind::OffsetRequested {
                request,
                group,
                partition,
            } => {
                let key = (Name::clone(group), *partition);
                let overwritten_before = self
                    .registers
                    .get(&key)
                    .and_then(|register| register.overwritten_before);
                let query = OffsetQuery {
                    key,
                    overwritten_before,
                };
                self.query.insert(*request, query);
                Ok(())
            }
            EventKind::OffsetReturned { request, offset } => match self.query.remove(request) {
                Some(query) => self.check_response(&query, *offset, moment.position),
                None => Ok(()),
            },
            _ => Ok(()),
        }
    }
}

impl CommitsStay {
    fn ended(&mut self, request: Request, result: CommitResult, position: usize) -> Verdict {
        let Some(commit) = self.commits.get(&request) else {
            return Ok(());
        };
        match (result, commit.proven_by) {
            (CommitResult::Unknown, _) | (CommitResult::Acknowledged, Some(_)) => {}
            (CommitResult::Acknowledged, None) => self.took_effect(request, position),
            (CommitResult::Refused, Some(proof)) => {
                let (group, partition) = &commit.key;
                return Err(format!(
                    "the commit of {} of {partition} for group {group} (#{}) is refused, and #{proof} answered with it",
                    describe(commit.offset),
                    commit.began
                ));
            }
            (CommitResult::Refused, None) => {
                let register = self.registers.get_mut(&commit.key);
                if let Some(candidates) =
                    register.and_then(|register| register.offsets.get_mut(&commit.offset))
                {
                    candidates.open.retain(|open| *open != request);
                }
            }
        }
        Ok(())
    }

    /// Records that a commit had taken effect by the event at `position`.
    fn took_effect(&mut self, request: Request, position: usize) {
        let Some(commit) = self.commits.get(&request) else {
            return;
        };
        let Some(register) = self.registers.get_mut(&commit.key) else {
            return;
        };
        register.overwritten_before = register.overwritten_before.max(Some(commit.began));
        if let Some(candidates) = register.offsets.get_mut(&commit.offset) {
            candidates.effective_by = candidates.effective_by.max(Some(position));
            candidates.open.retain(|open| *open != request);
        }
    }

    fn check_response(&mut self, query: &OffsetQuery, offset: Option<Offset>, position: usize) -> Verdict {
        let (group, partition) = &query.key;
        let overwritten = |answer: String| {
            let by = query.overwritten_before.unwrap_or_default();
            Err(format!(
                "group {group} is told {answer} for {partition}, and a later commit (#{by}) was in effect before it asked"
            ))
        };
        // Initially, no offset is committed.
        if offset.is_none() && query.overwritten_before.is_none() {
            return Ok(());
        }
        let register = self.registers.get(&query.key);
        let Some(candidates) = register
            .and_then(|register| register.offsets.get(&offset))
            .filter(|candidates| candidates.effective_by.is_some() || !candidates.open.is_empty())
        else {
            return match offset {
                Some(_) => Err(format!(
                    "group {group} is told {} for {partition}, which nobody committed",
                    describe(offset)
                )),
                None => overwritten(describe(offset)),
            };
        };
        if candidates.effective_by.is_some() && candidates.effective_by >= query.overwritten_before {
            return Ok(());
        }
        match candidates.open[..] {
            [] => overwritten(describe(offset)),
            // Only one pending commit has the returned offset, so that commit must have taken
            // effect.
            [proven] => {
                self.took_effect(proven, position);
                if let Some(commit) = self.commits.get_mut(&proven) {
                    commit.proven_by = Some(position);
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

fn describe(offset: Option<Offset>) -> String {
    offset.map_or_else(
        || "that nothing is committed".to_owned(),
        |offset| format!("offset {offset}"),
    )
}
