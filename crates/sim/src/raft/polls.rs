//! Pre-votes, which a node requests before it campaigns, or as a leader that too few peers contact.
//! The rules are the real broker's: [`tidelog_cluster::voting`],
//! [`tidelog_cluster::inbound_monitor`].

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_cluster::hearing::{Hearing, LOOK_INTERVAL};
use tidelog_cluster::voting::{
    DIAL_BACK_TIMEOUT, ELECTIONS_ASIDE, Findings, MetadataLeader, OPINION_TIMEOUT, Opinion, Poll,
    believed_leader, has_lost_majority, is_in_office, is_indispensable, is_majority, keeps_office,
};
use tidelog_history::Invariant;
use tidelog_types::BrokerId;

use super::node::{ELECTION_MAX, Raft, Role};
use super::{NodeId, RaftMessage, broker_of};
use crate::context::Context;
use crate::message::Address;

/// Time after a leader's last message during which no node votes for another candidate.
const LEASE: Duration = ELECTION_MAX;
/// Interval at which a node without a leader asks its peers for the current leader.
const ASK_INTERVAL: Duration = Duration::from_millis(500);
/// Time for which a campaigning node may already have been unreachable, because the pre-votes
/// reflect a slightly earlier state.
const FOUND_WITHIN: Duration = Duration::from_secs(1);

/// A node's pre-vote state: its own round, and the requests that it must respond to.
#[derive(Debug, Default)]
pub(super) struct Polls {
    /// Number of this node's current pre-vote round.
    round: u64,
    under_way: Option<UnderWay>,
    /// Time since which a majority has supported this node while it has no leader.
    for_it_since: Option<Duration>,
    /// Pre-vote requests that wait for a dial back, by dial id.
    asked: BTreeMap<u64, Question>,
    hearing: Hearing,
    look_at: Duration,
    /// Start of this node's leadership, if it leads.
    leads_since: Duration,
    /// The node does not campaign before this time.
    aside_until: Duration,
    /// The leader as reported by other nodes.
    told: Option<MetadataLeader>,
    ask_at: Duration,
}

/// The purpose of a pre-vote round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// Checks that this node would win an election.
    Stand,
    /// Checks whether this node, the leader, is unreachable.
    Resign,
}

#[derive(Debug)]
struct UnderWay {
    purpose: Purpose,
    poll: Poll,
    /// Later responses are ignored.
    until: Duration,
}

#[derive(Debug)]
struct Question {
    from: Address,
    poll: u64,
    last: (u64, u64),
    /// Time at which the dial counts as failed.
    by: Duration,
}

impl Raft {
    /// Returns the metadata leader, as far as this node knows.
    pub(crate) fn leader(&self) -> Option<BrokerId> {
        let leader = believed_leader(self.heard_leader(), self.polls.told, self.term);
        leader.map(|leader| leader.broker)
    }

    /// Returns the leader that this node knows first-hand, which may be itself.
    fn heard_leader(&self) -> Option<MetadataLeader> {
        let term = self.term;
        self.leader.map(|broker| MetadataLeader { term, broker })
    }

    /// Records an inbound call of any kind from a broker.
    pub(crate) fn called_by(&mut self, broker: BrokerId, context: &Context) {
        self.polls.hearing.heard(broker, context.now);
    }

    /// Responds to pre-vote requests whose dial back timed out, and checks that a leader still
    /// receives calls from its peers.
    pub(super) fn tick_polls(&mut self, context: &mut Context) {
        let now = context.now;
        while let Some(entry) = self.polls.asked.first_entry()
            && entry.get().by <= now
        {
            let question = entry.remove();
            self.give_opinion(&question, false, context);
        }
        // A node defers to a better candidate only for a limited time, so count again.
        if self
            .polls
            .under_way
            .as_ref()
            .is_some_and(|poll| now <= poll.until)
        {
            self.count_opinions(context);
        }
        if let Role::Leader(_) = self.role {
            self.listen(context);
        } else if !self.hears_leader(context) {
            self.ask_who_leads(context);
        }
    }

    fn listen(&mut self, context: &mut Context) {
        let now = context.now;
        let Some(me) = broker_of(self.node).filter(|_| now >= self.polls.look_at) else {
            return;
        };
        self.polls.look_at = now + LOOK_INTERVAL;
        let sets = self.voters().into_iter();
        let brokers = sets.map(|set| set.into_iter().filter_map(broker_of).collect());
        let voters: Vec<Vec<BrokerId>> = brokers.collect();
        let (acked, leads_for) = (
            self.since_quorum_ack(context),
            now.saturating_sub(self.polls.leads_since),
        );
        if !is_indispensable(&voters, &me) && has_lost_majority(acked, leads_for, LEASE) {
            return self.give_up(context);
        }
        if self.polls.hearing.look(me, &voters, now) {
            self.polls.hearing.listen_anew(now);
            self.begin_poll(Purpose::Resign, context);
        }
    }

    /// Starts a pre-vote round, unless this node has recently stepped down. Returns the time of the
    /// next attempt.
    pub(super) fn ask_to_stand(&mut self, context: &mut Context) -> Duration {
        if context.now >= self.polls.aside_until {
            self.begin_poll(Purpose::Stand, context);
        }
        context.now + OPINION_TIMEOUT + context.random.millis(10, 300)
    }

    fn begin_poll(&mut self, purpose: Purpose, context: &mut Context) {
        self.polls.round += 1;
        self.polls.under_way = Some(UnderWay {
            purpose,
            poll: Poll::by(self.node),
            until: context.now + OPINION_TIMEOUT,
        });
        let question = RaftMessage::AskOpinion {
            poll: self.polls.round,
            last: self.last(),
        };
        self.tell_voters(&question, context);
        self.count_opinions(context);
    }

    fn tell_voters(&self, message: &RaftMessage, context: &mut Context) {
        let mut voters: Vec<_> = self
            .voters()
            .into_iter()
            .flatten()
            .filter_map(broker_of)
            .collect();
        voters.sort_unstable();
        voters.dedup();
        for broker in voters {
            if Some(broker) != broker_of(self.node) {
                self.tell(broker, message.clone(), context);
            }
        }
    }

    /// Handles a pre-vote request by first dialling the sender back.
    pub(super) fn asked_for_opinion(
        &mut self,
        from: Address,
        poll: u64,
        last: (u64, u64),
        context: &mut Context,
    ) {
        let Some(broker) = from.broker() else { return };
        self.called_by(broker, context);
        let dial = context.fresh();
        let by = context.now + DIAL_BACK_TIMEOUT;
        self.polls.asked.insert(dial, Question { from, poll, last, by });
        context.dial(self.address, broker, dial);
    }

    /// Handles the result of a dial. Returns false if it was not a pre-vote dial.
    pub(crate) fn dialled(&mut self, dial: u64, is_reached: bool, context: &mut Context) -> bool {
        let Some(question) = self.polls.asked.remove(&dial) else {
            return false;
        };
        self.give_opinion(&question, is_reached, context);
        true
    }

    fn give_opinion(&self, question: &Question, is_reached: bool, context: &mut Context) {
        let (index, term) = question.last;
        let (own_index, own_term) = self.last();
        let sets = self.voters().into_iter();
        let voters: Vec<Vec<_>> = sets.map(|set| set.into_iter().map(broker_of).collect()).collect();
        let opinion = Opinion::by(Findings {
            has_leader: self.has_leader(context),
            is_log_current: (term, index) >= (own_term, own_index),
            is_reached,
            is_indispensable: is_indispensable(&voters, &question.from.broker()),
        });
        let answer = RaftMessage::Opinion {
            poll: question.poll,
            node: self.node,
            opinion,
        };
        self.reply(question.from, answer, context);
    }

    /// Handles a pre-vote response.
    pub(super) fn opinion(&mut self, poll: u64, node: NodeId, opinion: Opinion, context: &mut Context) {
        if let Some(under_way) = &mut self.polls.under_way
            && poll == self.polls.round
            && context.now <= under_way.until
        {
            under_way.poll.answered(node, opinion);
            self.count_opinions(context);
        }
    }

    fn count_opinions(&mut self, context: &mut Context) {
        let is_led = self.leads().is_some() || self.hears_leader(context);
        if is_led {
            self.polls.for_it_since = None;
        }
        let Some(UnderWay { purpose, poll, .. }) = &self.polls.under_way else {
            return;
        };
        let (sets, leads) = (self.voters(), self.leads().is_some());
        match purpose {
            Purpose::Stand if !is_led && poll.may_stand(&sets) => {
                let since = *self.polls.for_it_since.get_or_insert(context.now);
                if poll.leaves_the_turn(&sets, context.now.saturating_sub(since), self.is_new) {
                    return;
                }
                (self.polls.under_way, self.polls.for_it_since) = (None, None);
                self.check_reach(&sets, context);
                self.campaign(context);
            }
            Purpose::Resign if leads && poll.is_deaf(&sets) => {
                self.polls.under_way = None;
                self.resign(context);
            }
            _ => {}
        }
    }

    /// Steps down by moving to the next term without a vote, as the real node does.
    fn resign(&mut self, context: &mut Context) {
        self.polls.aside_until = context.now + ELECTIONS_ASIDE * ELECTION_MAX;
        self.give_up(context);
    }

    fn give_up(&mut self, context: &mut Context) {
        self.see_term(self.term + 1, context);
        context.history.seen.resignations += 1;
    }

    /// Resets the inbound monitor at the start of a leadership.
    pub(super) fn begin_to_listen(&mut self, context: &Context) {
        self.polls.hearing = Hearing::default();
        self.polls.look_at = context.now + LOOK_INTERVAL;
        self.polls.leads_since = context.now;
        self.polls.told = None;
    }

    /// Checks before a campaign that a majority of voters can reach this node (L31).
    fn check_reach(&self, voters: &[Vec<NodeId>], context: &mut Context) {
        let Some(me) = broker_of(self.node) else { return };
        let since = context.now.saturating_sub(FOUND_WITHIN);
        let network = &context.network;
        if is_indispensable(voters, &self.node) {
            return;
        }
        let reaches_me =
            |node: &NodeId| broker_of(*node).is_some_and(|other| !network.has_cut_dials(other, me, since));
        if !is_majority(voters, reaches_me) {
            let why =
                format!("broker {me} is to lead the metadata, and no majority of the voters reaches it");
            context.history.fail(Invariant::L31, &why);
        }
    }

    /// True if this node knows of an active leader. It then votes for no other candidate.
    pub(super) fn has_leader(&self, context: &Context) -> bool {
        match self.role {
            Role::Leader(_) => keeps_office(self.since_quorum_ack(context), LEASE),
            Role::Follower | Role::Candidate(_) => self.hears_leader(context),
        }
    }

    /// True if a message from the leader arrived within the lease.
    fn hears_leader(&self, context: &Context) -> bool {
        let since = self.heard.map(|heard| context.now.saturating_sub(heard));
        is_in_office(since, false, LEASE)
    }

    /// Checks before a vote for another node that this node is not a leader with a valid lease
    /// (L31).
    pub(super) fn check_vote(&self, candidate: NodeId, context: &mut Context) {
        let since = self.since_quorum_ack(context);
        if self.leads().is_some() && since.is_some_and(|since| since <= LEASE) {
            let [me, other] = [self.node, candidate].map(|node| node >> 32);
            let why =
                format!("broker {me} leads the metadata, a majority answers it, and it votes for {other}");
            context.history.fail(Invariant::L31, &why);
        }
    }

    fn ask_who_leads(&mut self, context: &mut Context) {
        if context.now >= self.polls.ask_at {
            self.polls.ask_at = context.now + ASK_INTERVAL;
            self.tell_voters(&RaftMessage::WhoLeads, context);
        }
    }

    /// Responds to a node that is looking for the leader.
    pub(super) fn asked_who_leads(&mut self, from: Address, context: &mut Context) {
        let Some(broker) = from.broker() else { return };
        self.called_by(broker, context);
        // Pass on only first-hand knowledge. A report from another node may be old.
        if let Some(leader) = self.heard_leader() {
            self.reply(from, RaftMessage::Leads(leader), context);
        }
    }

    /// Records the leader that another node reported.
    pub(super) fn told(&mut self, leader: MetadataLeader) {
        let is_newer = self.polls.told.is_none_or(|told| told.term < leader.term);
        if is_newer && Some(leader.broker) != broker_of(self.node) {
            self.polls.told = Some(leader);
        }
    }
}
