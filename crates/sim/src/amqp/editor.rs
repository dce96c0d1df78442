//! Commits a broker's edits of the routing, one command at a time, and drives its [`Spread`] and
//! its [`Lease`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::decide::{EditEffect, check_edit};
use tidelog_cluster::routing::{AlterRouting, Edit, EditRequest, Vhost};
use tidelog_cluster::spread::{LEASE, LEASE_WAIT, Lease, Spread};
use tidelog_cluster::{Command, CommandOutput, MetadataIndex};
use tidelog_types::BrokerId;

use super::View;
use crate::context::Context;
use crate::message::{ClientRequest, ClientResponse, Message, ProposalResult, Site};
use crate::network::NetworkEvent;

/// Identifies an edit whose client waits.
pub(super) type Ticket = u64;

#[derive(Default)]
pub(super) struct Editor {
    waiting: Vec<(Option<Ticket>, EditRequest)>,
    /// The id of the command under way, and the number of waiting edits that it has.
    proposal: Option<(u64, usize)>,
    propose_at: Duration,
    sequence: u64,
    /// The index of each edit that has ended, or `None` if it was refused.
    results: BTreeMap<Ticket, Option<MetadataIndex>>,
    spread: Spread,
    ask_at: Duration,
    /// For each edit that only a sick broker may lack: that broker, and the end of its lease.
    stragglers: BTreeMap<Ticket, (BrokerId, Duration)>,
    lease: Lease,
    renew_at: Duration,
    /// The requests for the lease by id, each with its time and its response.
    comparisons: BTreeMap<u64, (Duration, Option<(BrokerId, MetadataIndex)>)>,
}

impl Editor {
    pub(super) const fn is_idle(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Begins a client's edit. It writes nothing if this broker's image is as requested.
    pub(super) fn submit(&mut self, edit: Edit, view: &View, context: &mut Context) -> Ticket {
        let (ticket, request) = (context.fresh(), request(edit));
        if let Some(Ok(EditEffect::NoneSince(index))) =
            view.tenure.map(|own| check_edit(&view.image, own, &request))
        {
            self.results.insert(ticket, Some(index));
        } else {
            self.waiting.push((Some(ticket), request));
        }
        ticket
    }

    /// Begins an edit for which no client waits.
    pub(super) fn owe(&mut self, edit: Edit) {
        self.waiting.push((None, request(edit)));
    }

    /// Returns whether an edit has succeeded, once its client may learn that.
    pub(super) fn poll(&mut self, ticket: Ticket, view: &View, context: &mut Context) -> Option<bool> {
        let result = *self.results.get(&ticket)?;
        let Some(index) = result.filter(|index| !self.spread.may_confirm(&view.image, *index)) else {
            return Some(result.is_some());
        };
        if let Some(sick) = self.spread.straggler(&view.image, index) {
            let (sick, end) = *self
                .stragglers
                .entry(ticket)
                .or_insert((sick, context.now + LEASE_WAIT));
            if end <= context.now {
                self.spread.note(sick, index);
                context.history.stats.passed_brokers += 1;
            }
        }
        if self.ask_at <= context.now {
            self.ask_at = context.now + context.random.millis(10, 100);
            for broker in self.spread.lagging(&view.image, index) {
                view.ask(broker, ClientRequest::AppliedIndex, context);
            }
        }
        None
    }

    /// Renews the lease if that is due, and returns whether it covers a message that arrives now.
    pub(super) fn may_route(&mut self, local: BrokerId, view: &View, context: &mut Context) -> bool {
        self.comparisons.retain(|_, (asked_at, response)| {
            if let Some((source, _)) = response.filter(|(_, index)| *index <= view.image.index) {
                self.lease.note(source, *asked_at);
            }
            context.now < *asked_at + LEASE
        });
        if self.renew_at <= context.now {
            self.renew_at = context.now + LEASE / 2;
            for source in Lease::sources(&view.image, local) {
                let id = view.ask(source, ClientRequest::AppliedIndex, context);
                self.comparisons.insert(id, (context.now, None));
            }
        }
        self.lease.covers(&view.image, local, context.now)
    }

    /// Returns true if the event was for the editor.
    pub(super) fn receive(&mut self, event: &NetworkEvent) -> bool {
        let NetworkEvent::Datagram(_, message) = event else {
            return false;
        };
        match message {
            Message::ClientResponse {
                response: ClientResponse::AppliedIndex(broker, index),
                id,
            } => {
                self.spread.note(*broker, *index);
                if let Some((_, response)) = self.comparisons.get_mut(id) {
                    *response = Some((*broker, *index));
                }
            }
            Message::ProposalResult {
                id,
                result: ProposalResult::Applied(outcome),
            } => {
                let proposal = self.proposal.take_if(|(own, _)| own == id);
                let (Some((_, count)), Ok(CommandOutput::RoutingAltered(results))) =
                    (proposal, &outcome.result)
                else {
                    return false;
                };
                for ((ticket, _), result) in self.waiting.drain(..count).zip(results) {
                    let index = result.is_ok().then_some(outcome.index);
                    self.results.extend(ticket.map(|ticket| (ticket, index)));
                }
                self.propose_at = Duration::ZERO;
            }
            _ => return false,
        }
        true
    }

    /// Sends the waiting edits, or repeats them with a higher number.
    pub(super) fn advance(&mut self, view: &View, context: &mut Context) {
        let is_due = !self.is_idle() && self.propose_at <= context.now;
        let Some(sender) = view.tenure.filter(|_| is_due) else {
            return;
        };
        self.sequence += 1;
        self.propose_at = context.now + context.random.millis(20, 700);
        let edits = self.waiting.iter().map(|(_, request)| request.clone()).collect();
        let command = Command::AlterRouting(AlterRouting {
            sender,
            sequence: self.sequence,
            edits,
        });
        self.proposal = Some((propose(command, view, context), self.waiting.len()));
    }
}

/// Sends a command to the metadata leader once, and returns its id.
pub(super) fn propose(command: Command, view: &View, context: &mut Context) -> u64 {
    let (id, command) = (context.fresh(), Arc::new(command));
    if let Some(leader) = view.metadata_leader {
        context.send(
            view.address,
            Site::Broker(leader),
            None,
            Message::Propose { id, command },
        );
    }
    id
}

fn request(edit: Edit) -> EditRequest {
    EditRequest {
        subscriber: None,
        vhost: Vhost::default(),
        user: None,
        edit,
    }
}
