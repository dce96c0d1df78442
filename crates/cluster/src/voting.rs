//! Election rules for the metadata leader, on top of Raft's own rules.
//!
//! Raft assumes that a link works in both directions or not at all. With a one-way failure, a voter
//! that can send but not receive would depose a healthy leader again and again, and then lead while
//! unreachable. Four rules prevent that:
//!
//! 1. *A healthy leader stays.* While a majority of the voters responds to it, it grants no vote
//!    ([`holds_lease`]).
//! 2. *Pre-vote before campaigning.* A voter first requests a [`PreVote`] from the others, and
//!    raises the term only if a majority would vote for it ([`PreVoteRound::may_campaign`]). A
//!    partitioned voter returns with its old term, so its return causes no election. Each voter
//!    dials the candidate back, so a node that a majority cannot reach is never elected.
//! 3. *An unreachable leader steps down.* A leader that receives no calls runs the same pre-vote,
//!    and steps down if a majority reports that it cannot reach it
//!    ([`PreVoteRound::is_unreachable`], [`crate::inbound_monitor`]).
//! 4. *A leader without a majority steps down* ([`has_lost_majority`]). Otherwise its heartbeats
//!    would keep the voters that it still reaches from electing a new leader with the rest.
//!
//! Raft also assumes that a disk never loses data. But a disk may be restored from a backup, or
//! lose its last writes in a power failure. So a starting node never resumes leadership from its
//! disk, and three more rules keep an election from undoing committed entries:
//!
//! 5. *The longest log campaigns first.* A voter reports if its own log ends later, and the
//!    candidate then defers to it ([`PreVoteRound::should_defer`]). After a start, a candidate also
//!    waits for voters that have not responded. They may be starting too, and hold entries that a
//!    majority lost.
//! 6. *After a start, terms follow the wall clock* ([`term_after_start`]). Otherwise a node that
//!    forgot an election could win the same term again, and two different entries would share a log
//!    id. Also, if a majority continued without the entries that it lost, its newer entries outrank
//!    those of a voter that returns later.
//! 7. *A leader counts as active only while its calls arrive* ([`is_leader_active`]), not because
//!    it was elected earlier.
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
pub const OPINION_TIMEOUT: Duration = Duration::from_millis(650);

/// Time for which an electable voter defers to a voter with a longer log. After a start, it also
/// defers this long to voters that have not responded.
pub const FIRST_TURN: Duration = Duration::from_secs(2);

/// Time for which an electable voter waits for the remaining responses. Live voters respond
/// immediately.
pub const LATE_ANSWER: Duration = Duration::from_millis(100);

/// Maximum number of terms that the first election after a start skips if the clock is unusable.
/// The actual number is random.
pub const MAX_TERMS_SKIPPED: u64 = 1 << 16;

/// Number of maximum election timeouts for which a leader that stepped down does not campaign.
pub const ELECTIONS_ASIDE: u32 = 10;

/// The metadata leader and its Raft term. Every leadership has a different term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MetadataLeader {
    pub term: u64,
    pub broker: BrokerId,
}

/// Returns the leader that a node should assume: the one it `observed` itself, or a later elected
/// one that other voters `reported`. `term` is the newest term that the node knows.
pub fn believed_leader(
    heard: Option<MetadataLeader>,
    told: Option<MetadataLeader>,
    term: u64,
) -> Option<MetadataLeader> {
    let heard_term = heard.map(|heard| heard.term);
    told.filter(|told| told.term >= term && Some(told.term) > heard_term)
        .or(heard)
}

/// True if a metadata leader refuses every vote. `since_quorum_ack` is the time since a majority
/// last acknowledged it, or `None` if unknown.
pub fn keeps_office(since_quorum_ack: Option<Duration>, lease: Duration) -> bool {
    !mutant::is_on(Mutant::GrantWhileLeading) && since_quorum_ack.is_some_and(|since| since <= lease)
}

/// Returns the base term for the first election after a start. It is later than all earlier terms,
/// including those that this node forgot. `now_ms` is the wall clock, in milliseconds since any
/// fixed epoch. If the clock is behind the last term, it is unusable, and up to
/// [`MAX_TERMS_SKIPPED`] terms are skipped instead.
pub fn term_after_start(last: u64, now_ms: u64, skipped: u64) -> u64 {
    if now_ms > last { now_ms } else { last + skipped }
}

/// True if a voter considers its leader active, and so votes for no other node. `since_contact` is
/// the time since the leader's last call, or `None` if there was none since the start. `refuses` is
/// true if the leader's host has refused a connection since.
///
/// The lease only keeps a healthy leader from being deposed. Sessions count from the leader's last
/// quorum acknowledgement, so there is no need to wait out the lease of a dead leader.
pub fn is_in_office(since_heard: Option<Duration>, refuses: bool, lease: Duration) -> bool {
    !refuses && since_heard.is_some_and(|since| since <= lease)
}

/// Number of maximum election timeouts for which a leader stays without acknowledgement from a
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
pub struct Findings {
    /// True if the voter knows of an active leader: a leader called it within the lease, or it is
    /// the leader and [`holds_lease`].
    pub has_leader: bool,
    /// True if the candidate's log is at least as up to date as the voter's.
    pub is_log_current: bool,
    /// True if the candidate responded at its peer address within [`DIAL_BACK_TIMEOUT`].
    pub is_reached: bool,
    /// True if no leader can be elected without the candidate's vote ([`is_indispensable`]).
    pub is_indispensable: bool,
}

/// True if the other voters form no majority without `voter`, as with two voters. No node could
/// replace it, so it may lead even while unreachable, which is better than no leader.
pub fn is_indispensable<Voter: PartialEq>(sets: &[Vec<Voter>], voter: &Voter) -> bool {
    !is_majority(sets, |other| other != voter)
}

/// A voter's response to a pre-vote request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Opinion {
    /// True if the voter would vote for the candidate now.
    pub would_vote: bool,
    /// True if the voter can reach the candidate.
    pub reaches: bool,
    /// True if the voter's log ends later than the candidate's.
    pub knows_more: bool,
}

impl Opinion {
    /// Response assumed for a voter that does not support pre-vote. It votes by Raft's rules alone.
    pub const UNASKED: Self = Self {
        would_vote: true,
        reaches: true,
        knows_more: false,
    };

    /// Computes the response from a voter's observations.
    pub fn by(findings: Findings) -> Self {
        let reaches = findings.is_reached;
        let may_lead = reaches || findings.is_indispensable || mutant::is_on(Mutant::SkipDialBack);
        Self {
            would_vote: !findings.has_leader && findings.is_log_current && may_lead,
            reaches,
            knows_more: !findings.is_log_current,
        }
    }
}

/// One round of pre-vote requests.
#[derive(Debug, Clone)]
pub struct Poll {
    node: u64,
    opinions: BTreeMap<u64, Opinion>,
    /// Voters whose request failed.
    silent: BTreeSet<u64>,
}

impl Poll {
    /// Starts a round for the candidate `node`, which votes for itself.
    pub fn by(node: u64) -> Self {
        Self {
            node,
            opinions: BTreeMap::from([(node, Opinion::UNASKED)]),
            silent: BTreeSet::new(),
        }
    }

    /// Records a node's response.
    pub fn answered(&mut self, node: u64, opinion: Opinion) {
        self.opinions.insert(node, opinion);
    }

    /// Records that the request to a node failed.
    pub fn is_silent(&mut self, node: u64) {
        self.silent.insert(node);
    }

    /// True if a majority would vote for the candidate.
    pub fn may_stand(&self, voters: &[Vec<u64>]) -> bool {
        is_majority(voters, |node| {
            self.opinions.get(node).is_some_and(|opinion| opinion.would_vote)
        })
    }

    /// True if the candidate should let another voter campaign first, although it has had a
    /// majority for `majority_for`. `is_new` is true if no leader has called it since its start.
    pub fn leaves_the_turn(&self, voters: &[Vec<u64>], for_it_since: Duration, is_new: bool) -> bool {
        if mutant::is_on(Mutant::StandBeforeWhoKnowsMore) {
            return false;
        }
        let mut unheard = voters
            .iter()
            .flatten()
            .filter(|node| !self.opinions.contains_key(node));
        let is_outdone = self.opinions.values().any(|opinion| opinion.knows_more);
        let patience = if is_outdone || is_new && unheard.clone().next().is_some() {
            FIRST_TURN
        } else if unheard.any(|node| !self.silent.contains(node)) {
            LATE_ANSWER
        } else {
            Duration::ZERO
        };
        for_it_since < patience
    }

    /// True if so many voters cannot reach this node that no majority can, whatever the remaining
    /// responses are. Missing responses prove nothing: a leader that is cut off in both directions
    /// loses its majority anyway. Always false for an indispensable node.
    pub fn is_deaf(&self, voters: &[Vec<u64>]) -> bool {
        let may_reach = |node: &u64| self.opinions.get(node).is_none_or(|opinion| opinion.reaches);
        !mutant::is_on(Mutant::DeafLeaderStays)
            && !is_indispensable(voters, &self.node)
            && !is_majority(voters, may_reach)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(1);

    fn findings(has_leader: bool, is_log_current: bool, is_reached: bool) -> Findings {
        Findings {
            has_leader,
            is_log_current,
            is_reached,
            is_indispensable: false,
        }
    }

    #[test]
    fn one_of_two_voters_leads_though_the_other_cannot_reach_it() {
        let (two, three) = ([vec![1, 2]], [vec![1, 2, 3]]);
        assert!(is_indispensable(&two, &1) && !is_indispensable(&three, &1));
        let opinion = Opinion::by(Findings {
            is_indispensable: true,
            ..findings(false, true, false)
        });
        assert!(opinion.would_vote && !opinion.reaches);
        let mut poll = Poll::by(1);
        poll.answered(2, opinion);
        assert!(poll.may_stand(&two) && !poll.is_deaf(&two));
    }

    #[test]
    fn a_leader_grants_no_vote_while_a_majority_answers_it() {
        assert!(keeps_office(Some(Duration::ZERO), LEASE) && keeps_office(Some(LEASE), LEASE));
        assert!(!keeps_office(Some(LEASE + Duration::from_millis(1)), LEASE));
        assert!(!keeps_office(None, LEASE), "nobody answered it yet");
    }

    #[test]
    fn a_leader_goes_once_no_majority_answered_it_for_three_leases() {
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
    fn a_voter_is_for_whom_it_reaches_with_a_current_log_while_nobody_leads() {
        let opinion = |has_leader, is_log_current, is_reached| {
            let opinion = Opinion::by(findings(has_leader, is_log_current, is_reached));
            (opinion.would_vote, opinion.reaches)
        };
        assert_eq!(opinion(false, true, true), (true, true));
        assert_eq!(opinion(true, true, true), (false, true));
        assert_eq!(opinion(false, false, true), (false, true));
        assert_eq!(opinion(false, true, false), (false, false));
    }

    #[test]
    fn another_is_believed_of_a_leader_that_was_elected_later() {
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
    fn a_majority_of_the_old_and_of_the_new_voters_decides() {
        let joint = [vec![1, 2, 3], vec![1, 2, 4]];
        assert!(is_majority(&joint, |node| [1, 2].contains(node)));
        assert!(!is_majority(&joint, |node| [1, 3].contains(node)));
        assert!(!is_majority::<u64>(&[], |_| true), "nobody votes");
    }

    #[test]
    fn one_of_three_stands_with_one_other_for_it() {
        let voters = [vec![1, 2, 3]];
        let mut poll = Poll::by(1);
        assert!(!poll.may_stand(&voters));
        poll.answered(2, Opinion::by(findings(true, true, true)));
        assert!(!poll.may_stand(&voters));
        poll.answered(3, Opinion::by(findings(false, true, true)));
        assert!(poll.may_stand(&voters));
        assert!(Poll::by(1).may_stand(&[vec![1]]), "the only voter asks nobody");
    }

    #[test]
    fn m27_the_first_turn_is_left_to_a_voter_that_knows_more() {
        let voters = [vec![1, 2, 3]];
        let ms = Duration::from_millis;
        let mut poll = Poll::by(1);
        poll.answered(2, Opinion::by(findings(false, true, true)));
        assert!(poll.may_stand(&voters) && poll.leaves_the_turn(&voters, ms(0), false));
        assert!(!poll.leaves_the_turn(&voters, LATE_ANSWER, false), "it is late");
        assert!(
            poll.leaves_the_turn(&voters, LATE_ANSWER, true),
            "it may be starting"
        );
        let mut alone = poll.clone();
        alone.is_silent(3);
        assert!(!alone.leaves_the_turn(&voters, ms(0), false), "nobody is there");
        assert!(
            alone.leaves_the_turn(&voters, ms(1999), true),
            "it may be starting"
        );
        assert!(!alone.leaves_the_turn(&voters, FIRST_TURN, true));
        poll.answered(3, Opinion::by(findings(false, false, true)));
        assert!(poll.may_stand(&voters) && poll.leaves_the_turn(&voters, ms(1999), false));
        assert!(
            !poll.leaves_the_turn(&voters, FIRST_TURN, false),
            "it had its turn"
        );
        poll.answered(3, Opinion::by(findings(false, true, true)));
        assert!(
            !poll.leaves_the_turn(&voters, ms(0), true),
            "all answered, none knows more"
        );
    }

    #[test]
    fn terms_after_a_start_are_later_than_those_that_were_forgotten() {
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
    fn a_leader_is_in_office_while_it_is_heard_and_its_host_takes_connections() {
        assert!(is_in_office(Some(LEASE), false, LEASE));
        assert!(!is_in_office(
            Some(LEASE + Duration::from_millis(1)),
            false,
            LEASE
        ));
        assert!(!is_in_office(Some(Duration::ZERO), true, LEASE));
        assert!(
            !is_in_office(None, false, LEASE),
            "what a disk says of it counts for nothing"
        );
    }

    #[test]
    fn a_leader_is_deaf_once_no_majority_can_reach_it() {
        let voters = [vec![1, 2, 3]];
        let unreached = Opinion::by(findings(true, true, false));
        let mut poll = Poll::by(1);
        poll.answered(2, unreached);
        assert!(!poll.is_deaf(&voters), "the third may reach it");
        poll.answered(3, Opinion::by(findings(true, true, true)));
        assert!(!poll.is_deaf(&voters));
        poll.answered(3, unreached);
        assert!(poll.is_deaf(&voters));
    }
}
