//! Background decisions: member timeouts and topic changes.

use tidelog_types::{ErrorCode, GroupId, Refusal, TopicIdPartition};

use super::draft::Draft;
use super::{Context, classic};
use crate::command::Decision;
use crate::ids::MemberId;
use crate::record::{CommittedOffset, Record};
use crate::sessions::SessionChange;

pub(super) fn expire_members(context: Context<'_>, group: &GroupId, members: &[MemberId]) -> Decision {
    let mut draft = Draft::new(context, group);
    for member in members {
        if draft.group.member(member).is_some() {
            draft.remove(member, Some(removed(context, group, member)));
        } else {
            draft.note(SessionChange::Remove(member.clone()));
        }
    }
    if draft.has_records() {
        draft.members_changed();
    }
    draft.finish()
}

/// Recomputes the targets after a membership or subscription change.
pub(super) fn assign(context: Context<'_>, group: &GroupId) -> Decision {
    let mut draft = Draft::new(context, group);
    draft.assign();
    draft.reconcile();
    draft.finish()
}

/// Recomputes the targets after topics were created, deleted or expanded. Also deletes the offsets
/// of purged topics.
///
/// A topic that is missing from `context.topics` must have been purged. That view is at least as
/// recent as this broker's election as leader, so it cannot predate a topic for which an earlier
/// leader accepted commits.
pub(super) fn topics_changed(context: Context<'_>, group: &GroupId) -> Decision {
    // This leaves `TopicsSeen` to the command's next run.
    if let Some(decision) = classic::follow_topics(context, group) {
        return decision;
    }
    let mut draft = Draft::new(context, group);
    if draft.group.members().next().is_some() {
        draft.assign();
        draft.reconcile();
    }
    let gone = offsets_of_deleted_topics(context, group);
    if draft.has_records() && !gone.is_empty() {
        // Do not note `TopicsSeen` yet, so that this command runs again. The second run deletes the
        // offsets in a separate, splittable decision.
        return draft.finish();
    }
    draft.note(SessionChange::TopicsSeen);
    let mut decision = draft.finish();
    decision.is_splittable = !gone.is_empty();
    decision.records.extend(gone);
    decision
}

fn offsets_of_deleted_topics(context: Context<'_>, group: &GroupId) -> Vec<Record> {
    let gone = context
        .state
        .offsets(group)
        .filter(|(partition, _)| !context.topics.keeps_offset(**partition));
    let removal = |(partition, _): (&TopicIdPartition, &CommittedOffset)| Record::Offset {
        group: group.clone(),
        partition: *partition,
        value: None,
    };
    gone.map(removal).collect()
}

fn removed(context: Context<'_>, group: &GroupId, member: &MemberId) -> Refusal {
    let session = context.sessions.get(group, member);
    let was_slow = session.is_some_and(|session| session.expires > context.now.monotonic);
    let why = if was_slow {
        "did not release its partitions within max.poll.interval"
    } else {
        "sent no heartbeat within the session timeout"
    };
    let message = format!("member {member} of group {group} {why} and was removed");
    Refusal::new(ErrorCode::UnknownMemberId, message).with_advice("rejoin the group")
}
