//! G13: a coordinator accepts a member's commit only in the epoch that it assigned to that member.

use super::{Check, Moment, Verdict};
use crate::event::EventKind;
use crate::world::World;

#[derive(Default)]
pub(super) struct FencedCommits;

impl Check for FencedCommits {
    fn before(&mut self, moment: &Moment<'_>, _world: &World) -> Verdict {
        let EventKind::CommitAccepted { group, member, held } = moment.kind else {
            return Ok(());
        };
        let Some((member, epoch)) = member else {
            return Ok(());
        };
        match held {
            Some(held) if held == epoch => Ok(()),
            Some(held) => Err(format!(
                "group {group} takes a commit of member {member} in epoch {epoch}, and its epoch is {held}"
            )),
            None => Err(format!(
                "group {group} takes a commit of member {member} in epoch {epoch}, and has no such member"
            )),
        }
    }
}
