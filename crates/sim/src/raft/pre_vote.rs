//! Pre-votes in the simulated Raft. A node requests pre-votes before it starts an election. A
//! leader also requests them when too few peers contact it, to find out whether it is unreachable.
//! The rules come from the real broker: [`tidelog_cluster::voting`],
//! [`tidelog_cluster::inbound_monitor`].

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_cluster::inbound_monitor::{CHECK_INTERVAL, InboundMonitor};
use tidelog_cluster::voting::{
    DIAL_BACK_TIMEOUT, ELECTIONS_ASIDE, MetadataLeader, PRE_VOTE_TIMEOUT, PreVote, PreVoteRound, VoterView,
    believed_leader, has_lost_majority, holds_lease, is_indispensable, is_leader_active, is_majority,
    wait_for_turn,
};
use tidelog_history::Invariant;
use tidelog_types::BrokerId;

use super::node::{ELECTION_MAX, HEARTBEAT, Raft, Role};
use super::{NodeId, RaftMessage, broker_of};
use crate::context::Context;
use crate::message::Address;

/// After receiving a message from the leader, a node refuses to vote for another candidate for this
/// long.
const LEASE: Duration = ELECTION_MAX;
/// Interval at which a node without a leader asks its peers for the current leader.
const LEADER_REQUEST_INTERVAL: Duration = Duration::from_millis(500);
/// When checking that a campaigning node is reachable, network cuts that are newer than this are
/// ignored. The node's pre-votes may have been collected before such a cut.
const FOUND_WITHIN: Duration = Duration::from_secs(1);

/// A node's pre-vote state: its own round, and the requests that it must respond to.
#[derive(Debug, Default)]
pub(super) struct PreVoteState {
    /// Number of this node's current pre-vote round.
    round: u64,
    active: Option<ActiveRound>,
    /// The time at which this node, without a leader, first had pre-votes from a majority.
    majority_since: Option<Duration>,
    /// Pre-vote requests whose response waits for a connection probe ("dial") back to the
    /// requester, by dial id.
    pending: BTreeMap<u64, PreVoteRequest>,
    inbound: InboundMonitor,
    check_at: Duration,
    /// Start of this node's leadership, if it leads.
    leads_since: Duration,
    /// The node does not campaign before this time.
    no_campaign_until: Duration,
    /// The leader as reported by other nodes.
    reported_leader: Option<MetadataLeader>,
    leader_request_at: Duration,
}

impl PreVoteState {
    pub(super) fn abandon_round(&mut self) {
        self.active = None;
    }
}

/// The purpose of a pre-vote round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// Checks that this node would win an election.
    Campaign,
    /// Checks whether this node, the leader, is unreachable.
    Resign,
}

#[derive(Debug)]
struct ActiveRound {
    purpose: Purpose,
    poll: PreVoteRound,
    /// The round's deadline. Responses that arrive later are ignored.
    until: Duration,
}

#[derive(Debug)]
struct PreVoteRequest {
    from: Address,
    poll: u64,
    last: (u64, u64),
    /// Time at which the connection probe back to the requester counts as failed.
    deadline: Duration,
}

impl Raft {
    /// Returns the metadata leader, as far as this node knows.
    pub(crate) fn leader(&self) -> Option<BrokerId> {
        let leader = believed_leader(self.direct_leader(), self.pre_votes.reported_leader, self.term);
        leader.map(|leader| leader.broker)
    }

    /// Returns the leader that this node has seen itself, rather than learned of from other nodes.
    /// It may be this node.
    fn direct_leader(&self) -> Option<MetadataLeader> {
        let term = self.term;
        self.leader.map(|broker| MetadataLeader { term, broker })
    }

    /// Sets the sick leader that this node refuses to follow. The voters then campaign in the order
    /// of their ids, once a heartbeat has been missed. Returns the time until this node's turn.
    pub(crate) fn shun(&mut self, sick: Option<BrokerId>, context: &Context) -> Option<Duration> {
        if std::mem::replace(&mut self.shunned, sick) == sick || !self.shuns_leader() {
            return None;
        }
        let turn = wait_for_turn(self.voting_brokers(), broker_of(self.node)?, sick?);
        let free_at = self.leader_contact.unwrap_or_default() + HEARTBEAT;
        self.election_at = free_at.max(context.now) + turn;
        self.election_at.checked_sub(context.now)
    }

    fn shuns_leader(&self) -> bool {
        self.shunned.is_some() && self.shunned == self.leader
    }

    /// Records an inbound call of any kind from a broker.
    pub(crate) fn called_by(&mut self, broker: BrokerId, context: &Context) {
        self.pre_votes.inbound.received(broker, context.now);
    }

    /// Responds to pre-vote requests whose connection probe back to the requester has timed out. On
    /// a leader, also checks that it still receives calls from its peers.
    pub(super) fn tick_pre_votes(&mut self, context: &mut Context) {
        let now = context.now;
        while let Some(entry) = self.pre_votes.pending.first_entry()
            && entry.get().deadline <= now
        {
            let request = entry.remove();
            self.send_pre_vote(&request, false, context);
        }
        // Count the pre-votes again on every tick. This node may be waiting for a better candidate
        // to campaign, and that wait is limited.
        if self
            .pre_votes
            .active
            .as_ref()
            .is_some_and(|poll| now <= poll.until)
        {
            self.count_pre_votes(context);
        }
        if let Role::Leader(_) = self.role {
            self.check_quorum(context);
        } else if !self.has_leader_contact(context) {
            self.request_leader(context);
        }
    }

    fn check_quorum(&mut self, context: &mut Context) {
        let now = context.now;
        let Some(me) = broker_of(self.node).filter(|_| now >= self.pre_votes.check_at) else {
            return;
        };
        self.pre_votes.check_at = now + CHECK_INTERVAL;
        let sets = self.voters().into_iter();
        let brokers = sets.map(|set| set.into_iter().filter_map(broker_of).collect());
        let voters: Vec<Vec<BrokerId>> = brokers.collect();
        let (acked, leads_for) = (
            self.since_quorum_ack(context),
            now.saturating_sub(self.pre_votes.leads_since),
        );
        if !is_indispensable(&voters, &me) && has_lost_majority(acked, leads_for, LEASE) {
            return self.step_down(context);
        }
        if self.pre_votes.inbound.check(me, &voters, now) {
            self.pre_votes.inbound.reset(now);
            self.begin_round(Purpose::Resign, context);
        }
    }

    /// Starts a pre-vote round, unless this node has recently stepped down. Returns the time of the
    /// next attempt.
    pub(super) fn request_pre_votes(&mut self, context: &mut Context) -> Duration {
        if context.now >= self.pre_votes.no_campaign_until {
            self.begin_round(Purpose::Campaign, context);
        }
        context.now + PRE_VOTE_TIMEOUT + context.random.millis(10, 300)
    }

    fn begin_round(&mut self, purpose: Purpose, context: &mut Context) {
        let mut poll = PreVoteRound::by(self.node);
        let voters = self.voters().into_iter().flatten();
        for node in voters.filter(|node| broker_of(*node) == self.shunned) {
            poll.mark_silent(node);
        }
        self.pre_votes.round += 1;
        self.pre_votes.active = Some(ActiveRound {
            purpose,
            poll,
            until: context.now + PRE_VOTE_TIMEOUT,
        });
        let request = RaftMessage::RequestPreVote {
            poll: self.pre_votes.round,
            last: self.last(),
        };
        self.send_to_voters(&request, context);
        self.count_pre_votes(context);
    }

    fn send_to_voters(&self, message: &RaftMessage, context: &mut Context) {
        let mut voters: Vec<_> = self
            .voters()
            .into_iter()
            .flatten()
            .filter_map(broker_of)
            .collect();
        voters.sort_unstable();
        voters.dedup();
        for broker in voters {
            if Some(broker) != broker_of(self.node) && Some(broker) != self.shunned {
                self.send(broker, message.clone(), context);
            }
        }
    }

    /// Handles a pre-vote request. Before responding, this node probes whether it can connect to
    /// the sender.
    pub(super) fn on_pre_vote_request(
        &mut self,
        from: Address,
        poll: u64,
        last: (u64, u64),
        context: &mut Context,
    ) {
        let Some(broker) = from.broker() else { return };
        self.called_by(broker, context);
        let dial = context.fresh();
        let deadline = context.now + DIAL_BACK_TIMEOUT;
        self.pre_votes.pending.insert(
            dial,
            PreVoteRequest {
                from,
                poll,
                last,
                deadline,
            },
        );
        context.dial(self.address, broker, dial);
    }

    /// Handles the result of a connection probe. Returns false if the probe was not made for a
    /// pre-vote request.
    pub(crate) fn dialled(&mut self, dial: u64, is_reached: bool, context: &mut Context) -> bool {
        let Some(request) = self.pre_votes.pending.remove(&dial) else {
            return false;
        };
        self.send_pre_vote(&request, is_reached, context);
        true
    }

    fn send_pre_vote(&self, request: &PreVoteRequest, is_reached: bool, context: &mut Context) {
        let sets = self.voters().into_iter();
        let voters: Vec<Vec<_>> = sets.map(|set| set.into_iter().map(broker_of).collect()).collect();
        let pre_vote = PreVote::by(VoterView {
            has_leader: self.has_leader(context),
            is_log_current: self.is_log_current(request.last),
            is_reached,
            is_indispensable: is_indispensable(&voters, &request.from.broker()),
        });
        let response = RaftMessage::PreVote {
            poll: request.poll,
            node: self.node,
            pre_vote,
        };
        self.reply(request.from, response, context);
    }

    /// Handles a pre-vote response.
    pub(super) fn pre_vote(&mut self, poll: u64, node: NodeId, pre_vote: PreVote, context: &mut Context) {
        if let Some(active) = &mut self.pre_votes.active
            && poll == self.pre_votes.round
            && context.now <= active.until
        {
            active.poll.answered(node, pre_vote);
            if self.shuns_leader() && !pre_vote.would_vote {
                // That voter may reach the verdict a moment later.
                self.election_at = context.now;
            }
            self.count_pre_votes(context);
        }
    }

    fn count_pre_votes(&mut self, context: &mut Context) {
        let is_led = self.leads().is_some() || self.has_leader_contact(context);
        if is_led {
            self.pre_votes.majority_since = None;
        }
        let Some(ActiveRound { purpose, poll, .. }) = &self.pre_votes.active else {
            return;
        };
        let (sets, leads) = (self.voters(), self.leads().is_some());
        match purpose {
            Purpose::Campaign if !is_led && poll.may_campaign(&sets) => {
                let since = *self.pre_votes.majority_since.get_or_insert(context.now);
                if poll.should_defer(&sets, context.now.saturating_sub(since), self.is_new) {
                    return;
                }
                (self.pre_votes.active, self.pre_votes.majority_since) = (None, None);
                self.check_reach(&sets, context);
                self.campaign(context);
            }
            Purpose::Resign if leads && poll.is_unreachable(&sets) => {
                self.pre_votes.active = None;
                self.resign(context);
            }
            _ => {}
        }
    }

    /// Steps down by moving to the next term without a vote, as the real node does.
    fn resign(&mut self, context: &mut Context) {
        self.pre_votes.no_campaign_until = context.now + ELECTIONS_ASIDE * ELECTION_MAX;
        self.step_down(context);
    }

    pub(super) fn step_down(&mut self, context: &mut Context) {
        self.see_term(self.term + 1, context);
        context.history.stats.resignations += 1;
    }

    /// Resets the inbound monitor at the start of a leadership.
    pub(super) fn reset_inbound_monitor(&mut self, context: &Context) {
        self.pre_votes.inbound = InboundMonitor::default();
        self.pre_votes.check_at = context.now + CHECK_INTERVAL;
        self.pre_votes.leads_since = context.now;
        self.pre_votes.reported_leader = None;
    }

    /// Asserts that a majority of voters can reach this node before it starts an election (L31).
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
            Role::Leader(_) => holds_lease(self.since_quorum_ack(context), LEASE),
            Role::Follower | Role::Candidate(_) => self.has_leader_contact(context),
        }
    }

    /// True if a message from the leader arrived within the lease.
    fn has_leader_contact(&self, context: &Context) -> bool {
        let since = self
            .leader_contact
            .map(|contact| context.now.saturating_sub(contact));
        is_leader_active(since, self.shuns_leader() && since >= Some(HEARTBEAT), LEASE)
    }

    /// Asserts that this node is not a leader with a valid lease when it is about to vote for
    /// another node (L31).
    pub(super) fn check_vote(&self, candidate: NodeId, context: &mut Context) {
        let since = self.since_quorum_ack(context);
        if self.leads().is_some() && since.is_some_and(|since| since <= LEASE) {
            let [me, other] = [self.node, candidate].map(|node| node >> 32);
            let why =
                format!("broker {me} leads the metadata, a majority answers it, and it votes for {other}");
            context.history.fail(Invariant::L31, &why);
        }
    }

    fn request_leader(&mut self, context: &mut Context) {
        if context.now >= self.pre_votes.leader_request_at {
            self.pre_votes.leader_request_at = context.now + LEADER_REQUEST_INTERVAL;
            self.send_to_voters(&RaftMessage::LeaderRequest, context);
        }
    }

    /// Responds to a node that is looking for the leader.
    pub(super) fn on_leader_request(&mut self, from: Address, context: &mut Context) {
        let Some(broker) = from.broker() else { return };
        self.called_by(broker, context);
        // Report only a leader that this node has seen itself. A leader that it learned of from
        // another node may be out of date.
        if let Some(leader) = self.direct_leader() {
            self.reply(from, RaftMessage::LeaderResponse(leader), context);
        }
    }

    /// Records the leader that another node reported.
    pub(super) fn reported_leader(&mut self, leader: MetadataLeader) {
        let is_newer = self
            .pre_votes
            .reported_leader
            .is_none_or(|reported_leader| reported_leader.term < leader.term);
        if is_newer && Some(leader.broker) != broker_of(self.node) {
            self.pre_votes.reported_leader = Some(leader);
        }
    }
}
