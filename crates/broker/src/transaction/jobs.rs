//! Performs a transaction coordinator's effects: it delivers replies, and sends markers.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use tidelog_transaction::{Command, Coordinator, Effect, EndCause, IdQuery, Reply, Request, RequestId};
use tidelog_types::{PartitionIndex, Printable, Refusal, TransactionNumber, TransactionalId};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::markers::Markers;
use super::metrics::TransactionMetrics;
use crate::coordinator::{Replies, ReplySender};

/// A call to a coordinator.
#[derive(Clone)]
pub(super) enum Call {
    Request(TransactionalId, Request),
    List(PartitionIndex, IdQuery),
}

/// The waiting callers and the markers under way of one coordinator. Dropping it cancels them.
pub(super) struct Jobs {
    markers: Markers,
    metrics: TransactionMetrics,
    results: mpsc::Sender<Command>,
    waiters: HashMap<RequestId, ReplySender<Reply>>,
    next_id: u64,
    tasks: JoinSet<(TransactionalId, TransactionNumber)>,
    /// The transactions whose markers are under way.
    sending: HashSet<(TransactionalId, TransactionNumber)>,
}

impl Jobs {
    pub(super) fn new(markers: Markers, metrics: TransactionMetrics, results: mpsc::Sender<Command>) -> Self {
        Self {
            markers,
            metrics,
            results,
            waiters: HashMap::new(),
            next_id: 0,
            tasks: JoinSet::new(),
            sending: HashSet::new(),
        }
    }

    /// A permit waits for the end of a restore point's cut.
    fn reply(&self, waiter: ReplySender<Reply>, reply: Result<Reply, Refusal>) {
        let replicas = &self.markers.replicas;
        if matches!(reply, Ok(Reply::Number(_))) && replicas.cuts().delay().is_some() {
            let replicas = Arc::clone(replicas);
            tokio::spawn(async move {
                replicas.cuts().pass().await;
                let _ = waiter.send(reply);
            });
        } else {
            let _ = waiter.send(reply);
        }
    }
}

impl Replies<Coordinator> for Jobs {
    type Request = (Call, ReplySender<Reply>);

    fn admit(&mut self, (call, reply): Self::Request) -> Command {
        self.next_id += 1;
        let request = RequestId(self.next_id);
        self.waiters.insert(request, reply);
        match call {
            Call::Request(id, body) => Command::Request(request, id, body),
            Call::List(_, query) => Command::List(request, query),
        }
    }

    fn send(&mut self, effect: Effect) -> Result<(), Effect> {
        match effect {
            Effect::Reply(request, reply) => {
                if let Some(waiter) = self.waiters.remove(&request) {
                    self.reply(waiter, reply);
                }
            }
            Effect::Send {
                id,
                marker,
                partitions,
            } => {
                while let Some(Ok(sent)) = self.tasks.try_join_next() {
                    self.sending.remove(&sent);
                }
                let number = marker.number;
                if self.sending.insert((id.clone(), number)) {
                    let (markers, results) = (self.markers.clone(), self.results.clone());
                    self.tasks.spawn(async move {
                        let partitions = markers.send(marker, partitions).await;
                        let _ = results
                            .send(Command::Written {
                                id: id.clone(),
                                number,
                                partitions,
                            })
                            .await;
                        (id, number)
                    });
                }
            }
            Effect::Ended(id, ending) => {
                self.metrics.ended(ending).inc();
                if ending == EndCause::Timeout {
                    let id = Printable(id.as_str());
                    tracing::warn!(
                        transactional_id = %id,
                        "aborted the transaction of {id}, because its timeout has passed; check that producer"
                    );
                }
            }
        }
        Ok(())
    }

    fn refuse(&mut self, (_, reply): Self::Request, why: &Refusal) {
        let _ = reply.send(Err(why.clone()));
    }

    fn end(self, why: &Refusal) {
        for waiter in self.waiters.into_values() {
            let _ = waiter.send(Err(why.clone()));
        }
    }
}
