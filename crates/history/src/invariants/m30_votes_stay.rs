//! M30: a node votes for at most one candidate per term. It never votes in an earlier term than its
//! last vote, or after its disk was lost.

use super::{Check, Moment, Verdict};
use crate::event::EventKind;
use crate::hash::Map;
use crate::world::World;

#[derive(Default)]
pub(super) struct VotesStay {
    /// For each node: the term of its latest vote, the candidate, and the event.
    votes: Map<u64, (u64, u64, usize)>,
    /// Nodes whose disk was lost, each with the event that recorded the loss.
    lost: Map<u64, usize>,
}

impl Check for VotesStay {
    fn before(&mut self, moment: &Moment<'_>, _world: &World) -> Verdict {
        match moment.kind {
            EventKind::DiskLost { node, .. } => {
                self.lost.insert(*node, moment.position);
                Ok(())
            }
            EventKind::Voted {
                node,
                term,
                candidate,
            } => {
                if let Some(position) = self.lost.get(node) {
                    return Err(format!(
                        "node {node} votes in term {term}, and its disk was lost by #{position}"
                    ));
                }
                let now = (*term, *candidate, moment.position);
                match self.votes.insert(*node, now) {
                    Some((before, other, position))
                        if before > *term || (before == *term && other != *candidate) =>
                    {
                        Err(format!(
                            "node {node} votes for {candidate} in term {term}, and voted for {other} in term {before} by #{position}"
                        ))
                    }
                    _ => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }
}
