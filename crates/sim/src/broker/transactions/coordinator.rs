//! The transaction coordinator as a [`Kind`].

use std::sync::Arc;

use tidelog_cluster::ClusterImage;
use tidelog_coordinator::Machine;
use tidelog_history::Invariant;
use tidelog_transaction::{Coordinator, Effect, EndCause, Record, Reply, Settings, View};
use tidelog_types::{LeaderEpoch, PartitionIndex, TopicId};

use super::calls::Purpose;
use crate::broker::Process;
use crate::broker::kind::Kind;
use crate::config::Config;
use crate::config::transactions::state_topic;
use crate::context::Context;
use crate::message::{ClientResponse, TransactionCall};

pub(in crate::broker) struct Transactions;

impl Kind for Transactions {
    type Machine = Coordinator;
    type View = View;
    type Events = ();

    const REPLAY_INVARIANT: Invariant = Invariant::T6;

    fn state_topic(_: &Config) -> TopicId {
        state_topic()
    }

    fn update_view(view: &mut View, earlier: &ClusterImage, image: &Arc<ClusterImage>) {
        view.update(earlier, image);
    }

    fn machine(_: (PartitionIndex, LeaderEpoch), view: Arc<View>, config: &Config) -> Coordinator {
        Coordinator::new(config.transactions().settings, view)
    }

    fn follow(machine: &mut Coordinator, view: Arc<View>) {
        machine.follow(view);
    }

    fn send(process: &mut Process, shard: PartitionIndex, effect: Effect, context: &mut Context) {
        match effect {
            Effect::Send { .. } | Effect::Reply(_, Ok(Reply::Number(_)))
                if process.tiering.hold.delay(context.now).is_some() =>
            {
                context.history.stats.held_markers += 1;
                process.tiering.held.push((shard, effect));
            }
            Effect::Reply(request, reply) => {
                let response = reply.map_or_else(ClientResponse::Refused, ClientResponse::Transaction);
                process.respond::<Self>(shard, request.0, response, context);
            }
            Effect::Send { .. } if context.config.transactions().loses_markers => {}
            // A real broker sends no marker again while it is under way. Doing so tests R21 more.
            Effect::Send {
                id,
                marker,
                partitions,
            } => {
                for partition in partitions {
                    if let Some(leader) = process
                        .applied
                        .image
                        .partition(partition)
                        .and_then(|known| known.leader)
                    {
                        let purpose = Purpose::Marker(shard, (id.clone(), marker.number, partition));
                        let call = TransactionCall::Marker(partition, marker);
                        process
                            .transactions
                            .call((process.address, leader), call, purpose, context);
                    }
                }
            }
            Effect::Ended(_, EndCause::Commit) => context.history.stats.committed_transactions += 1,
            Effect::Ended(_, EndCause::Abort) => context.history.stats.aborted_transactions += 1,
            Effect::Ended(_, EndCause::Timeout) => context.history.stats.timed_out_transactions += 1,
        }
    }

    fn equals_replay<'a>(machine: &Coordinator, records: impl Iterator<Item = &'a Record>) -> bool {
        let mut replayed = Coordinator::new(Settings::default(), Arc::default());
        records.for_each(|record| replayed.replay(record));
        replayed.ids() == machine.ids()
    }
}

impl Process {
    /// Lets the markers and permits leave that a cut has delayed, if its hold has ended.
    pub(in crate::broker) fn send_held(&mut self, context: &mut Context) {
        if !self.tiering.held.is_empty() && self.tiering.hold.delay(context.now).is_none() {
            for (shard, effect) in std::mem::take(&mut self.tiering.held) {
                Transactions::send(self, shard, effect, context);
            }
        }
    }

    /// True if this broker serves a partition of the state topic, and has nothing open or owed.
    pub(crate) fn has_finished_transactions(&self, shard: PartitionIndex, context: &Context) -> bool {
        let machine = self.machine::<Transactions>(shard, context);
        machine.is_ok_and(|machine| machine.unfinished().next().is_none())
    }
}
