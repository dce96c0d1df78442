//! Election rules for the metadata leader, on top of Raft's own rules.
//!
//! Raft assumes that a link works in both directions or not at all. With a one-way failure, a voter
//! that can send but not receive would depose a healthy leader again and again, and then lead while
//! unreachable. Four rules prevent that:
//!
//! 1. *A healthy leader stays.* While a majority of the voters responds to the leader, the leader
//!    grants no vote ([`holds_lease`]).
//! 2. *Pre-vote before campaigning.* A voter first requests a [`PreVote`] from the others, and
//!    raises the term only if a majority would vote for it ([`PreVoteRound::may_campaign`]). A
//!    partitioned voter returns with its old term, so its return causes no election. Each voter
//!    dials the candidate back, so a node that a majority cannot reach is never elected.
//! 3. *An unreachable leader steps down.* A leader that receives no requests runs the same
//!    pre-vote, and steps down if a majority reports the leader as unreachable
//!    ([`PreVoteRound::is_unreachable`], [`crate::inbound_monitor`]).
//! 4. *A leader without a majority steps down* ([`has_lost_majority`]). Otherwise the voters that
//!    still receive its heartbeats would refuse to help elect a new leader.
//!
//! Raft also assumes that a disk never loses data. But a disk may be restored from a backup, or
//! lose its last writes in a power failure. So a starting node never resumes a leadership that is
//! recorded on its disk, and three more rules keep an election from undoing committed entries:
//!
//! 5. *The longest log campaigns first.* If a voter's log ends later than the candidate's, the
//!    voter reports that, and the candidate lets it campaign first
//!    ([`PreVoteRound::should_defer`]). A candidate that has just started also waits for voters
//!    that have not responded. They may be starting too, and hold entries that a majority lost.
//! 6. *After a node starts, its term follows the wall clock* ([`term_after_start`]). Otherwise a
//!    node that forgot an election could win the same term again, and two different entries would
//!    share a log id. Also, if a majority continued without the entries that it lost, its newer
//!    entries outrank those of a voter that returns later.
//! 7. *A leader counts as active only while its messages keep arriving* ([`is_leader_active`]).
//!    Having been elected earlier is not enough.
//!
//! Refusing a vote, running a pre-vote, waiting and stepping down are always safe, because none of
//! them elects a leader. Nodes are identified by their Raft node ids.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidelog_types::BrokerId;
use tidelog_types::mutant::{self, Mutant};

/// Time for which a voter tries to reach a candidate during a pre-vote. A dial takes two round
/// trips. With a shorter timeout, distant or busy voters could not elect a leader.
pub const DIAL_BACK_TIMEOUT: Duration = Duration::from_millis(400);

/// Timeout of a pre-vote request, including the dial back.
pub const PRE_VOTE_TIMEOUT: Duration = Duration::from_millis(650);

/// Time for which a candidate that has won the pre-vote delays its campaign in favour of a voter
/// with a longer log. A candidate that has just started also waits this long for voters that have
/// not responded.
pub const DEFER_TIMEOUT: Duration = Duration::from_secs(2);

/// Time for which a candidate that already has a pre-vote majority waits for the remaining
/// responses. Live voters respond immediately.
pub const LATE_RESPONSE_TIMEOUT: Duration = Duration::from_millis(100);

/// Maximum number of Raft terms that a node skips in its first election after starting, if its wall
/// clock cannot be used as the term. The actual number is random.
pub const MAX_TERMS_SKIPPED: u64 = 1 << 16;

/// A leader that stepped down does not campaign for this many maximum election timeouts.
pub const ELECTIONS_ASIDE: u32 = 10;

/// Time between the campaigns of two voters that shun their leader.
pub const TURN: Duration = Duration::from_millis(40);

/// Returns a voter's wait before it campaigns against a sick leader. All voters shun that leader at
/// the same moment, so they take turns in the order of their ids.
pub fn wait_for_turn(voters: impl IntoIterator<Item = BrokerId>, me: BrokerId, sick: BrokerId) -> Duration {
    let ahead = voters.into_iter().filter(|voter| *voter < me && *voter != sick);
    TURN * ahead.count() as u32
}

/// The metadata leader and its Raft term. Every leadership has a different term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MetadataLeader {
    pub term: u64,
    pub broker: BrokerId,
}

/// Returns the metadata leader that a node should assume. That is the leader that the node
/// `observed` itself, unless other voters `reported` a leader of a later term. `term` is the newest
/// term that the node knows.
pub fn believed_leader(
    observed: Option<MetadataLeader>,
    reported: Option<MetadataLeader>,
    term: u64,
) -> Option<MetadataLeader> {
    let observed_term = observed.map(|observed| observed.term);
    reported
        .filter(|reported| reported.term >= term && Some(reported.term) > observed_term)
        .or(observed)
}

/// True if a metadata leader refuses every vote. `since_quorum_ack` is the time since a majority
/// last acknowledged it, or `None` if unknown.
pub fn holds_lease(since_quorum_ack: Option<Duration>, lease: Duration) -> bool {
    !mutant::is_on(Mutant::GrantWhileLeading) && since_quorum_ack.is_some_and(|since| since <= lease)
}

/// Returns the base term for a node's first election after starting. The result is later than all
/// earlier terms, including terms that the node forgot.
///
/// Normally the result is `now_ms`, the wall clock in milliseconds since any fixed epoch. If the
/// clock is not ahead of `last`, the last known term, the result is `last` plus `skipped`, which is
/// at most [`MAX_TERMS_SKIPPED`].
pub fn term_after_start(last: u64, now_ms: u64, skipped: u64) -> u64 {
    if now_ms > last { now_ms } else { last + skipped }
}

/// True if a voter considers its leader active, and so votes for no other node. `since_contact` is
/// the time since the last message from the leader, or `None` if the voter has received none since
/// it started. `refuses` is true if the leader's host has refused a connection since that message.
///
/// The only purpose of the lease is to keep a healthy leader from being deposed. Broker sessions
/// count from the leader's last quorum acknowledgement, so there is no need to wait out the lease
/// of a dead leader.
pub fn is_leader_active(since_contact: Option<Duration>, refuses: bool, lease: Duration) -> bool {
    !refuses && since_contact.is_some_and(|since| since <= lease)
}

/// A leader steps down after this many maximum election timeouts without an acknowledgement from a
/// majority.
pub const ELECTIONS_WITHOUT_MAJORITY: u32 = 3;

/// True if a metadata leader must step down because no majority acknowledges it. `since_quorum_ack`
/// is the time since the last acknowledgement, or `None` if there was none yet. Do not call this
/// for an indispensable leader, which no node could replace.
pub fn has_lost_majority(since_quorum_ack: Option<Duration>, leads_for: Duration, lease: Duration) -> bool {
    let alone_for = since_quorum_ack.map_or(leads_for, |since| since.min(leads_for));
    alone_for > ELECTIONS_WITHOUT_MAJORITY * lease
}

/// True if `is_meant` holds for more than half of each set of voters.
pub fn is_majority<Voter>(sets: &[Vec<Voter>], is_meant: impl Fn(&Voter) -> bool) -> bool {
    let more_than_half =
        |set: &Vec<Voter>| 2 * set.iter().filter(|voter| is_meant(voter)).count() > set.len();
    !sets.is_empty() && sets.iter().all(more_than_half)
}

/// A voter's observations when it receives a pre-vote request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VoterView {
    /// True if the voter knows of an active leader. Either the voter received a message from a
    /// leader within the lease period, or the voter is itself the leader and [`holds_lease`] is
    /// true.
    pub has_leader: bool,
    /// True if the candidate's log is at least as up to date as the voter's.
    pub is_log_current: bool,
    /// True if the candidate responded at its peer address within [`DIAL_BACK_TIMEOUT`].
    pub is_reached: bool,
    /// True if no leader can be elected without the candidate's vote ([`is_indispensable`]).
    pub is_indispensable: bool,
}

/// True if the other voters cannot form a majority without `voter`, as in a cluster of two voters.
/// No node could replace such a voter as leader, so it may lead even while unreachable. That is
/// better than having no leader.
pub fn is_indispensable<Voter: PartialEq>(sets: &[Vec<Voter>], voter: &Voter) -> bool {
    !is_majority(sets, |other| other != voter)
}

/// A voter's response to a pre-vote request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PreVote {
    /// True if the voter would vote for the candidate now.
    pub would_vote: bool,
    /// True if the voter can reach the candidate.
    pub reaches: bool,
    /// True if the voter's log ends later than the candidate's.
    pub knows_more: bool,
}

impl PreVote {
    /// Response assumed for a voter that does not support pre-vote. It votes by Raft's rules alone.
    pub const GRANTED: Self = Self {
        would_vote: true,
        reaches: true,
        knows_more: false,
    };

    /// Computes the response from a voter's observations.
    pub fn by(view: VoterView) -> Self {
        let reaches = view.is_reached;
        let may_lead = reaches || view.is_indispensable || mutant::is_on(Mutant::SkipDialBack);
        Self {
            would_vote: !view.has_leader && view.is_log_current && may_lead,
            reaches,
            knows_more: !view.is_log_current,
        }
    }
}

/// One round of pre-vote requests.
#[derive(Debug, Clone)]
pub struct PreVoteRound {
    node: u64,
    responses: BTreeMap<u64, PreVote>,
    /// Voters whose request failed.
    silent: BTreeSet<u64>,
}

impl PreVoteRound {
    /// Starts a round for the candidate `node`, which votes for itself.
    pub fn by(node: u64) -> Self {
        Self {
            node,
            responses: BTreeMap::from([(node, PreVote::GRANTED)]),
            silent: BTreeSet::new(),
        }
    }

    /// Records a node's response.
    pub fn answered(&mut self, node: u64, pre_vote: PreVote) {
        self.responses.insert(node, pre_vote);
    }

    /// Records that the request to a node failed.
    pub fn mark_silent(&mut self, node: u64) {
        self.silent.insert(node);
    }

    /// True if a majority would vote for the candidate.
    pub fn may_campaign(&self, voters: &[Vec<u64>]) -> bool {
        is_majority(voters, |node| {
            self.responses
                .get(node)
                .is_some_and(|pre_vote| pre_vote.would_vote)
        })
    }

    /// True if the candidate should let another voter campaign first, even though it has a pre-vote
    /// majority. `majority_for` is how long it has had that majority. `is_new` is true if the
    /// candidate has received no message from a leader since it started.
    pub fn should_defer(&self, voters: &[Vec<u64>], majority_for: Duration, is_new: bool) -> bool {
        if mutant::is_on(Mutant::StandBeforeWhoKnowsMore) {
            return false;
        }
        let mut missing = voters
            .iter()
            .flatten()
            .filter(|node| !self.responses.contains_key(node));
        let is_outdone = self.responses.values().any(|pre_vote| pre_vote.knows_more);
        let delay = if is_outdone || is_new && missing.clone().next().is_some() {
            DEFER_TIMEOUT
        } else if missing.any(|node| !self.silent.contains(node)) {
            LATE_RESPONSE_TIMEOUT
        } else {
            Duration::ZERO
        };
        majority_for < delay
    }

    /// True if so many voters reported this node as unreachable that the rest cannot form a
    /// majority. Missing responses do not count against the node, because a leader that is cut off
    /// in both directions loses its majority anyway. Always false for a node that every majority
    /// needs.
    pub fn is_unreachable(&self, voters: &[Vec<u64>]) -> bool {
        let may_reach = |node: &u64| self.responses.get(node).is_none_or(|pre_vote| pre_vote.reaches);
        !mutant::is_on(Mutant::DeafLeaderStays)
            && !is_indispensable(voters, &self.node)
            && !is_majority(voters, may_reach)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(1);

    fn view(has_leader: bool, is_log_current: bool, is_reached: bool) -> VoterView {
        VoterView {
            has_leader,
            is_log_current,
            is_reached,
            is_indispensable: false,
        }
    }

    #[test]
    fn indispensable_voter_leads_even_if_unreachable() {
        let (two, three) = ([vec![1, 2]], [vec![1, 2, 3]]);
        assert!(is_indispensable(&two, &1) && !is_indispensable(&three, &1));
        let pre_vote = PreVote::by(VoterView {
            is_indispensable: true,
            ..view(false, true, false)
        });
        assert!(pre_vote.would_vote && !pre_vote.reaches);
        let mut poll = PreVoteRound::by(1);
        poll.answered(2, pre_vote);
        assert!(poll.may_campaign(&two) && !poll.is_unreachable(&two));
    }

    #[test]
    fn leader_with_quorum_grants_no_vote() {
        assert!(holds_lease(Some(Duration::ZERO), LEASE) && holds_lease(Some(LEASE), LEASE));
        assert!(!holds_lease(Some(LEASE + Duration::from_millis(1)), LEASE));
        assert!(!holds_lease(None, LEASE), "nobody answered it yet");
    }

    #[test]
    fn leader_steps_down_after_three_unacknowledged_leases() {
        let second = Duration::from_secs;
        assert!(!has_lost_majority(Some(second(3)), second(60), LEASE));
        assert!(has_lost_majority(Some(second(4)), second(60), LEASE));
        assert!(
            !has_lost_majority(None, second(3), LEASE),
            "it was elected a moment ago"
        );
        assert!(has_lost_majority(None, second(4), LEASE));
    }

    #[test]
    fn pre_vote_needs_reachable_current_candidate_without_leader() {
        let pre_vote = |has_leader, is_log_current, is_reached| {
            let pre_vote = PreVote::by(view(has_leader, is_log_current, is_reached));
            (pre_vote.would_vote, pre_vote.reaches)
        };
        assert_eq!(pre_vote(false, true, true), (true, true));
        assert_eq!(pre_vote(true, true, true), (false, true));
        assert_eq!(pre_vote(false, false, true), (false, true));
        assert_eq!(pre_vote(false, true, false), (false, false));
    }

    #[test]
    fn reported_leader_wins_if_elected_later() {
        let leader = |term, broker| {
            let broker = BrokerId::new(broker).unwrap();
            Some(MetadataLeader { term, broker })
        };
        let (old, new) = (leader(4, 1), leader(5, 2));
        assert_eq!(believed_leader(old, None, 4), old);
        assert_eq!(believed_leader(old, new, 4), new);
        assert_eq!(believed_leader(None, new, 5), new);
        assert_eq!(believed_leader(new, old, 5), new);
        assert_eq!(believed_leader(None, old, 5), None, "an election began since");
    }

    #[test]
    fn joint_majority_needs_old_and_new_voters() {
        let joint = [vec![1, 2, 3], vec![1, 2, 4]];
        assert!(is_majority(&joint, |node| [1, 2].contains(node)));
        assert!(!is_majority(&joint, |node| [1, 3].contains(node)));
        assert!(!is_majority::<u64>(&[], |_| true), "nobody votes");
    }

    #[test]
    fn two_of_three_pre_votes_allow_campaign() {
        let voters = [vec![1, 2, 3]];
        let mut poll = PreVoteRound::by(1);
        assert!(!poll.may_campaign(&voters));
        poll.answered(2, PreVote::by(view(true, true, true)));
        assert!(!poll.may_campaign(&voters));
        poll.answered(3, PreVote::by(view(false, true, true)));
        assert!(poll.may_campaign(&voters));
        assert!(
            PreVoteRound::by(1).may_campaign(&[vec![1]]),
            "the only voter asks nobody"
        );
    }

    #[test]
    fn m27_candidate_defers_to_longer_log() {
        let voters = [vec![1, 2, 3]];
        let ms = Duration::from_millis;
        let mut poll = PreVoteRound::by(1);
        poll.answered(2, PreVote::by(view(false, true, true)));
        assert!(poll.may_campaign(&voters) && poll.should_defer(&voters, ms(0), false));
        assert!(
            !poll.should_defer(&voters, LATE_RESPONSE_TIMEOUT, false),
            "it is late"
        );
        assert!(
            poll.should_defer(&voters, LATE_RESPONSE_TIMEOUT, true),
            "it may be starting"
        );
        let mut alone = poll.clone();
        alone.mark_silent(3);
        assert!(!alone.should_defer(&voters, ms(0), false), "nobody is there");
        assert!(alone.should_defer(&voters, ms(1999), true), "it may be starting");
        assert!(!alone.should_defer(&voters, DEFER_TIMEOUT, true));
        poll.answered(3, PreVote::by(view(false, false, true)));
        assert!(poll.may_campaign(&voters) && poll.should_defer(&voters, ms(1999), false));
        assert!(
            !poll.should_defer(&voters, DEFER_TIMEOUT, false),
            "it had its turn"
        );
        poll.answered(3, PreVote::by(view(false, true, true)));
        assert!(
            !poll.should_defer(&voters, ms(0), true),
            "all answered, none knows more"
        );
    }

    #[test]
    fn term_after_start_exceeds_forgotten_terms() {
        let before = term_after_start(3, 1_000_000, 5);
        // The disk was rolled back to term 3, but the clock was not.
        assert!(term_after_start(3, 1_000_001, 1) > before);
        assert_eq!(
            term_after_start(before, 0, 7),
            before + 7,
            "a clock without a battery"
        );
    }

    #[test]
    fn leader_is_active_until_silent_or_refusing() {
        assert!(is_leader_active(Some(LEASE), false, LEASE));
        assert!(!is_leader_active(
            Some(LEASE + Duration::from_millis(1)),
            false,
            LEASE
        ));
        assert!(!is_leader_active(Some(Duration::ZERO), true, LEASE));
        assert!(
            !is_leader_active(None, false, LEASE),
            "what a disk says of it counts for nothing"
        );
    }

    #[test]
    fn leader_is_unreachable_without_reaching_majority() {
        let voters = [vec![1, 2, 3]];
        let unreached = PreVote::by(view(true, true, false));
        let mut poll = PreVoteRound::by(1);
        poll.answered(2, unreached);
        assert!(!poll.is_unreachable(&voters), "the third may reach it");
        poll.answered(3, PreVote::by(view(true, true, true)));
        assert!(!poll.is_unreachable(&voters));
        poll.answered(3, unreached);
        assert!(poll.is_unreachable(&voters));
    }
}
