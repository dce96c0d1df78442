//! Changes which brokers vote on the metadata (R17).
//!
//! The metadata says who shall vote, and the metadata leader makes Raft's membership so.
//!
//! 1. A change begins only once every new voter has caught up and responds, and a majority of the
//!    new set does. A joint configuration that cannot commit would stop the metadata log.
//! 2. One change runs at a time. A leader that finds one unfinished completes it first.
//! 3. A leader that no longer votes steps down once that is committed.
//! 4. A node that has lost its vote in an entry that is not committed yet cannot campaign, but
//!    candidates that lack this entry still need its vote. So it gives that vote although its log
//!    is longer ([`Handover`]).

use std::collections::BTreeSet;

use tidelog_types::BrokerId;

/// Maximum number of voters. More would slow down elections without adding safety.
pub const MAX_VOTERS: usize = 9;

/// Raft's membership as the metadata leader knows it. Nodes are identified by their Raft node ids.
pub trait Members {
    /// Returns one set of voters, or the old and the new one during a change.
    fn voters(&self) -> Vec<Vec<u64>>;

    fn broker_of(&self, node: u64) -> Option<BrokerId>;

    /// Returns the broker's node if it has the committed log, and has just responded.
    fn ready_node(&self, broker: BrokerId) -> Option<u64>;
}

/// The end of a change, as seen by a node that it takes the vote from. A position in the log is a
/// term and an index.
#[derive(Debug, Clone, Copy)]
pub struct Handover<Term> {
    /// The position of the joint configuration. It is committed, or the next would not exist.
    pub joint: (Term, u64),
    /// The term of the configuration after it, which the node does not know to be committed.
    pub last_term: Term,
}

impl<Term: Ord + Copy> Handover<Term> {
    /// True if a log that ends at `last` has the joint configuration. Its candidate then also needs
    /// a majority of the new voters, who have all that was committed since.
    pub fn admits(&self, (term, index): (Term, u64)) -> bool {
        index >= self.joint.1 && (term == self.joint.0 || term >= self.last_term)
    }
}

/// Returns the voters to change to, if a change is due. Call this only while the newest membership
/// is committed.
pub fn next(members: &impl Members, chosen: &BTreeSet<BrokerId>) -> Option<Vec<u64>> {
    let sets = members.voters();
    let [now] = sets.as_slice() else {
        return sets.last().cloned();
    };
    let node_of = |broker: &BrokerId| {
        let voting = now.iter().find(|node| members.broker_of(**node) == Some(*broker));
        voting.copied().or_else(|| members.ready_node(*broker))
    };
    let next: Vec<u64> = chosen.iter().map(node_of).collect::<Option<_>>()?;
    let is_ready =
        |node: &&u64| members.broker_of(**node).and_then(|id| members.ready_node(id)) == Some(**node);
    let is_same = next.len() == now.len() && next.iter().all(|node| now.contains(node));
    (!is_same && 2 * next.iter().filter(is_ready).count() > next.len()).then_some(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn r17_former_voter_admits_only_logs_that_have_the_joint_configuration() {
        let handover = Handover {
            joint: (5, 20),
            last_term: 7,
        };
        for last in [(5, 20), (5, 23), (7, 21), (8, 21)] {
            assert!(handover.admits(last), "{last:?}");
        }
        // The leader of term 6 may have been elected without it.
        for last in [(5, 19), (4, 25), (6, 21), (7, 19)] {
            assert!(!handover.admits(last), "{last:?}");
        }
    }

    /// A node's tens are its broker.
    struct Nodes(Vec<Vec<u64>>, Vec<u64>);

    impl Members for Nodes {
        fn voters(&self) -> Vec<Vec<u64>> {
            self.0.clone()
        }

        fn broker_of(&self, node: u64) -> Option<BrokerId> {
            BrokerId::new(node as u32 / 10)
        }

        fn ready_node(&self, broker: BrokerId) -> Option<u64> {
            self.1
                .iter()
                .copied()
                .find(|node| self.broker_of(*node) == Some(broker))
        }
    }

    fn step(voters: &[&[u64]], ready: &[u64], chosen: &[u32]) -> Option<Vec<u64>> {
        let known = Nodes(voters.iter().map(|set| set.to_vec()).collect(), ready.to_vec());
        next(
            &known,
            &chosen.iter().copied().filter_map(BrokerId::new).collect(),
        )
    }

    #[test]
    fn change_waits_for_new_voters_and_their_majority() {
        let now: &[&[u64]] = &[&[10, 20, 30]];
        assert_eq!(step(now, &[10, 20, 30], &[1, 2, 3]), None);
        assert_eq!(step(now, &[10, 20, 30], &[1, 2, 4]), None, "4 is behind");
        assert_eq!(step(now, &[10, 30, 40], &[1, 2, 4]), Some(vec![10, 20, 40]));
        assert_eq!(step(now, &[10, 30], &[2]), None, "2 is down");
        assert_eq!(step(now, &[10, 21, 30], &[2]), None, "2 has lost its directory");
    }

    #[test]
    fn unfinished_change_is_completed_first() {
        assert_eq!(
            step(&[&[10], &[10, 20, 30]], &[10, 40], &[4]),
            Some(vec![10, 20, 30])
        );
    }
}
