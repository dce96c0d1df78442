//! Decides the requests about one id. Each function takes the first case that fits.

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{
    ProducerEpoch, ProducerId, ProducerIdentity, Refusal, TopicIdPartition, TransactionNumber,
    TransactionOutcome, TransactionalId,
};

use crate::command::{End, EndCause, Init, Join, Reply};
use crate::errors;
use crate::record::{IdState, LastEnd, OpenState};
use crate::view::{Settings, View};

/// The state of one id while a command changes it.
pub(crate) struct Draft<'a> {
    pub(crate) id: &'a TransactionalId,
    pub(crate) state: Option<IdState>,
    pub(crate) settings: &'a Settings,
    pub(crate) view: &'a View,
    /// Milliseconds since 1970.
    pub(crate) now_ms: i64,
    /// Set if the command ended a transaction.
    pub(crate) ending: Option<EndCause>,
}

impl Draft<'_> {
    /// Takes over an id of the cluster that this one was recovered from. The logs may have later
    /// numbers and epochs, so its producer id is used up.
    pub(crate) fn inherit(&mut self) {
        let cluster = self.view.cluster;
        let Some(state) = self.state.as_mut().filter(|state| state.cluster != cluster) else {
            return;
        };
        if state.open.is_some() {
            state.end(TransactionOutcome::Abort, true);
            self.ending = Some(EndCause::Abort);
        }
        state.producer.epoch = ProducerEpoch(self.settings.last_epoch);
        (state.last, state.cluster) = (None, cluster);
    }

    /// `room` is the refusal for a new id, if the coordinator has no room for it.
    pub(crate) fn init(&mut self, init: &Init, room: Result<(), Refusal>) -> Result<Reply, Refusal> {
        if init.timeout.is_zero() || init.timeout > self.settings.max_timeout {
            return Err(errors::timeout(self.id, init.timeout, self.settings.max_timeout));
        }
        let is_ending = self.owed().next().is_some() && !mutant::is_on(Mutant::StartBeforeEnded);
        let Some(state) = &mut self.state else {
            return self.create(init, room);
        };
        let is_present = init.has.is_none_or(|has| has == state.producer);
        let is_last = state.open.is_none() && state.last.is_some_and(|last| Some(last.producer) == init.has);
        if !is_present && !is_last {
            return Err(errors::fenced(self.id));
        }
        if is_ending {
            return Err(errors::still_ending(self.id));
        }
        if state.open.is_some() {
            state.end(TransactionOutcome::Abort, !mutant::is_on(Mutant::KeepOldEpoch));
            // An instance that is replaced must not get another epoch.
            state.last.take_if(|_| init.has.is_none());
            self.ending = Some(EndCause::Abort);
            return Err(errors::still_ending(self.id));
        }
        let mut next = state.clone();
        next.timeout = init.timeout;
        if is_present {
            if !mutant::is_on(Mutant::KeepOldEpoch) {
                next.producer.epoch = next.producer.epoch.next();
            }
            next.last = init.has.map(|producer| LastEnd {
                producer,
                outcome: TransactionOutcome::Abort,
            });
        }
        Ok(self.hand_out(next, init.fresh))
    }

    fn create(&mut self, init: &Init, room: Result<(), Refusal>) -> Result<Reply, Refusal> {
        room?;
        let Some(producer) = init.fresh.map(first_epoch) else {
            return Ok(Reply::NeedsProducerId);
        };
        self.state = Some(IdState {
            creator: init.user.clone(),
            producer,
            last: None,
            ended: TransactionNumber(0),
            open: None,
            owed: Vec::new(),
            timeout: init.timeout,
            used_ms: self.now_ms,
            cluster: self.view.cluster,
        });
        Ok(Reply::Producer(producer))
    }

    /// Makes `next` the state, and returns its producer. If the epochs are used up, that is
    /// `fresh`.
    fn hand_out(&mut self, mut next: IdState, fresh: Option<ProducerId>) -> Reply {
        if next.producer.epoch.0 >= self.settings.last_epoch {
            let Some(fresh) = fresh else {
                return Reply::NeedsProducerId;
            };
            next.producer = first_epoch(fresh);
        }
        Reply::Producer(self.state.insert(next).producer)
    }

    pub(crate) fn join(&mut self, join: &Join, room: Result<(), Refusal>) -> Result<Reply, Refusal> {
        let state = self.present(join.producer)?;
        if let Some(unknown) = join
            .partitions
            .iter()
            .find(|partition| !self.view.has(**partition))
        {
            return Err(errors::unknown_partition(*unknown));
        }
        // In the old dialect, a log cannot tell this transaction's batches from the last one's.
        let keeps_epoch = state.last.is_some_and(|last| last.producer == join.producer);
        let is_owed = |partition| state.owed.iter().any(|debt| debt.partitions.contains(partition));
        if join.partitions.iter().any(is_owed) || (keeps_epoch && self.owed().next().is_some()) {
            return Err(errors::still_ending(self.id));
        }
        let number = Reply::Number(state.ended.next());
        let joined = state.open.as_ref().map(|open| &open.partitions);
        let has_joined = |partition| joined.is_some_and(|joined| joined.contains(partition));
        if join.partitions.iter().all(has_joined) {
            return Ok(number);
        }
        if !join.adds {
            return Err(errors::not_added(self.id));
        }
        room?;
        let mut partitions = joined.cloned().unwrap_or_default();
        partitions.extend(&join.partitions);
        if partitions.len() > self.settings.max_partitions {
            return Err(errors::too_wide(self.id, self.settings.max_partitions));
        }
        let since_ms = state.open.as_ref().map_or(self.now_ms, |open| open.since_ms);
        let actor = state
            .open
            .as_ref()
            .map_or(&join.actor, |open| &open.actor)
            .clone();
        if let Some(state) = &mut self.state {
            state.open = Some(OpenState {
                actor,
                since_ms,
                partitions,
            });
        }
        Ok(number)
    }

    pub(crate) fn end(&mut self, end: &End) -> Result<Reply, Refusal> {
        let state = self
            .state
            .as_ref()
            .ok_or_else(|| errors::other_producer(self.id))?;
        let is_open = state.open.is_some() && state.producer == end.producer;
        if let Some(last) = state
            .last
            .filter(|last| !is_open && last.producer == end.producer)
        {
            return match (last.outcome, end.outcome) {
                (TransactionOutcome::Abort, TransactionOutcome::Commit) => Err(errors::aborted(self.id)),
                (TransactionOutcome::Commit, TransactionOutcome::Abort) => Err(errors::committed(self.id)),
                _ => Ok(self.hand_out(state.clone(), end.fresh)),
            };
        }
        let mut next = self.present(end.producer)?.clone();
        if !is_open && end.outcome.is_commit() {
            return Err(errors::nothing_open(self.id));
        }
        next.end(end.outcome, end.raises);
        let reply = self.hand_out(next, end.fresh);
        if is_open && reply != Reply::NeedsProducerId {
            self.ending = Some(match end.outcome {
                TransactionOutcome::Commit => EndCause::Commit,
                TransactionOutcome::Abort => EndCause::Abort,
            });
        }
        Ok(reply)
    }

    /// Aborts the open transaction against its producer's will.
    pub(crate) fn abort(&mut self, cause: EndCause) -> Result<Reply, Refusal> {
        let state = self.state.as_mut().ok_or_else(|| errors::unknown(self.id))?;
        if state.open.is_none() {
            return Err(errors::nothing_open(self.id));
        }
        state.end(TransactionOutcome::Abort, true);
        self.ending = Some(cause);
        Ok(Reply::Producer(state.producer))
    }

    /// Removes the partitions for which `is_paid` holds from the debts.
    pub(crate) fn pay(&mut self, is_paid: impl Fn(TransactionNumber, TopicIdPartition) -> bool) {
        let Some(state) = &mut self.state else { return };
        for debt in &mut state.owed {
            let number = debt.marker.number;
            debt.partitions.retain(|partition| !is_paid(number, *partition));
        }
        state.owed.retain(|debt| !debt.partitions.is_empty());
    }

    /// Iterates over the owed partitions that keep requests waiting. Deleted topics do not.
    pub(crate) fn owed(&self) -> impl Iterator<Item = (TransactionNumber, TopicIdPartition)> {
        let debts = self.state.iter().flat_map(|state| &state.owed);
        let owed = debts.flat_map(|debt| {
            debt.partitions
                .iter()
                .map(|partition| (debt.marker.number, *partition))
        });
        owed.filter(|(_, partition)| self.view.has(*partition))
    }

    /// Returns the state if `producer` may write.
    fn present(&self, producer: ProducerIdentity) -> Result<&IdState, Refusal> {
        let state = self
            .state
            .as_ref()
            .ok_or_else(|| errors::other_producer(self.id))?;
        let was_aborted = LastEnd {
            producer,
            outcome: TransactionOutcome::Abort,
        };
        if state.producer == producer && producer.epoch.0 < self.settings.last_epoch {
            Ok(state)
        } else if state.last == Some(was_aborted) {
            Err(errors::aborted(self.id))
        } else if state.producer.id == producer.id {
            Err(errors::fenced(self.id))
        } else {
            Err(errors::other_producer(self.id))
        }
    }
}

const fn first_epoch(id: ProducerId) -> ProducerIdentity {
    ProducerIdentity {
        id,
        epoch: ProducerEpoch(0),
    }
}
