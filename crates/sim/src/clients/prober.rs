//! The prober, a client that keeps querying log end offsets. Each query carries the highest leader
//! epoch in which any producer got an acknowledgement for that partition. In some runs the prober
//! also deletes old records now and then.

use std::time::Duration;

use tidelog_history::EventKind;
use tidelog_history::event::Request;
use tidelog_types::TopicIdPartition;

use super::leaders::{Leaders, PendingRequest};
use crate::context::Context;
use crate::message::{Address, ClientRequest, ClientResponse, Message};
use crate::network::NetworkEvent;

/// The purpose of a pending request.
#[derive(Debug, Clone, Copy)]
enum Purpose {
    End(TopicIdPartition, Request),
    Trim(TopicIdPartition),
}

/// Queries log end offsets and trims logs.
pub(super) struct Prober {
    address: Address,
    leaders: Leaders,
    pending: Option<PendingRequest<Purpose>>,
    request_at: Duration,
    trims: bool,
    /// A partition whose old records a scenario wants deleted, and the number of newest records to
    /// keep.
    pub(super) to_trim: Option<(TopicIdPartition, u64)>,
    pub(super) is_stopping: bool,
}

impl Prober {
    pub(super) fn new(address: Address, context: &mut Context) -> Self {
        Self {
            address,
            leaders: Leaders::default(),
            pending: None,
            request_at: Duration::ZERO,
            trims: !context.config.is_directed && context.random.per_mille(400),
            to_trim: None,
            is_stopping: false,
        }
    }

    pub(super) fn tick(&mut self, context: &mut Context) {
        self.leaders.refresh(self.address, context);
        let late = self.pending.take_if(|pending| pending.is_expired(context));
        if let Some(Purpose::End(partition, _) | Purpose::Trim(partition)) =
            late.map(|pending| pending.purpose)
        {
            self.leaders.refused(partition, None);
        }
        if self.pending.is_some() || self.request_at > context.now {
            return;
        }
        self.request_at = context.now + context.random.millis(10, 200);
        let partitions = context.config.partitions();
        let any = context.random.pick(&partitions);
        let Some(partition) = self.to_trim.map(|(partition, _)| partition).or(any) else {
            return;
        };
        let Some((leader, epoch)) = self.leaders.of(partition) else {
            return;
        };
        let (body, about) = if let Some((partition, back)) = self.to_trim {
            (
                ClientRequest::DeleteRecords { partition, back },
                Purpose::Trim(partition),
            )
        } else if self.trims && !self.is_stopping && context.random.per_mille(15) {
            let back = context.random.between(0, 200);
            (
                ClientRequest::DeleteRecords { partition, back },
                Purpose::Trim(partition),
            )
        } else {
            let leader_epoch = context.acknowledged_epoch(partition).map(|seen| seen.max(epoch));
            let request = Request(context.fresh());
            context.record(EventKind::EndRequested {
                request,
                partition,
                leader_epoch,
            });
            (
                ClientRequest::Ends {
                    partition,
                    leader_epoch,
                },
                Purpose::End(partition, request),
            )
        };
        self.pending = Some(PendingRequest::request(
            self.address,
            leader,
            body,
            Duration::ZERO,
            about,
            context,
        ));
    }

    pub(super) fn receive(&mut self, event: NetworkEvent, context: &mut Context) {
        let NetworkEvent::Datagram(_, Message::ClientResponse { id, response }) = event else {
            return;
        };
        if self.leaders.take(id, &response) {
            return;
        }
        let Some(pending) = self.pending.take_if(|pending| pending.has_id(id)) else {
            return;
        };
        context.history.stats.operations += 1;
        match (response, pending.purpose) {
            (
                ClientResponse::Ends {
                    end, leader_epoch, ..
                },
                Purpose::End(_, request),
            ) => {
                context.record(EventKind::EndReturned {
                    request,
                    offset: end,
                    leader_epoch,
                });
            }
            (ClientResponse::Done, Purpose::Trim(_)) => self.to_trim = None,
            (ClientResponse::Refused(error), Purpose::End(partition, _) | Purpose::Trim(partition)) => {
                self.leaders.refused(partition, Some(&error));
            }
            _ => {}
        }
    }
}
