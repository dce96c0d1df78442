//! Client actions for scripted scenarios. Until a scenario ends, clients do nothing on their own.

use tidelog_history::event::{Incarnation, ReadRecord, SendId, Value};
use tidelog_types::{BrokerId, TopicIdPartition};

use super::member::Member;
use super::reader::Reader;
use super::standalone::{Task, TaskOutcome};
use super::{Client, Clients, Slot};
use crate::context::Context;
use crate::message::{Address, ClientRequest, ClientResponse, Message, Site};

impl Clients {
    /// Lets the clients act on their own, as in a random run.
    pub(crate) fn set_free(&mut self) {
        for slot in &mut self.slots {
            match &mut slot.client {
                Client::Producer(producer) => producer.is_quiet = false,
                Client::Standalone(consumer) => consumer.is_quiet = false,
                _ => {}
            }
        }
    }

    /// Has a producer send a batch. Returns `None` if no producer can send now.
    pub(crate) fn send(
        &mut self,
        partition: TopicIdPartition,
        values: Vec<Value>,
        context: &mut Context,
    ) -> Option<SendId> {
        self.slots.iter_mut().find_map(|slot| match &mut slot.client {
            Client::Producer(producer) => producer.send(partition, values.clone(), context),
            _ => None,
        })
    }

    /// Sends a request of a scenario's script, and returns its id.
    pub(crate) fn request(&self, to: BrokerId, request: ClientRequest, context: &mut Context) -> u64 {
        let is_script = |slot: &Slot| matches!(slot.client, Client::Script(_));
        let number = self.slots.iter().position(is_script);
        let from = Address {
            site: Site::Client(number.expect("the scenario has transactions") as u32),
            incarnation: Incarnation(0),
        };
        let id = context.fresh();
        context.send(
            from,
            Site::Broker(to),
            None,
            Message::ClientRequest { id, request },
        );
        id
    }

    /// Returns the response to [`Self::request`], once it has come.
    pub(crate) fn response(&self, id: u64) -> Option<&ClientResponse> {
        self.slots.iter().find_map(|slot| match &slot.client {
            Client::Script(responses) => responses.get(&id),
            _ => None,
        })
    }

    /// Makes the prober client delete all but the last `back` records of a partition.
    pub(crate) fn trim(&mut self, partition: TopicIdPartition, back: u64) {
        for slot in &mut self.slots {
            if let Client::Prober(prober) = &mut slot.client {
                prober.to_trim = Some((partition, back));
            }
        }
    }

    /// Cancels the prober client's pending request to delete records.
    pub(crate) fn stop_trimming(&mut self) {
        for slot in &mut self.slots {
            if let Client::Prober(prober) = &mut slot.client {
                prober.to_trim = None;
            }
        }
    }

    /// Gives the standalone consumer a task.
    pub(crate) fn assign_task(&mut self, task: Task) {
        for slot in &mut self.slots {
            if let Client::Standalone(consumer) = &mut slot.client {
                consumer.assign_task(task);
            }
        }
    }

    /// Returns the outcome of the task, once it is done.
    pub(crate) fn task_outcome(&self) -> Option<TaskOutcome> {
        self.slots.iter().find_map(|slot| match &slot.client {
            Client::Standalone(consumer) => consumer.outcome(),
            _ => None,
        })
    }

    /// Starts a reader that reads every partition to its end. Returns the reader's client number.
    pub(crate) fn read(&mut self, context: &mut Context) -> u32 {
        let id = self.slots.len() as u32;
        let reader = Reader::auditing(self.next(), false, context);
        self.add(Client::Reader(reader), context);
        id
    }

    /// Returns a reader's records in partition order, once it has read everything.
    pub(crate) fn have_read(&self, reader: u32) -> Option<Vec<ReadRecord>> {
        let audit = self.reader(Some(reader))?.audit.as_ref()?;
        audit
            .is_done
            .then(|| audit.read.values().flatten().copied().collect())
    }

    /// Returns the partitions that a member owns.
    pub(crate) fn owned_by(&self, member: u32) -> Vec<TopicIdPartition> {
        let owned = self.member(member).map(Member::positions);
        owned
            .into_iter()
            .flatten()
            .map(|(partition, _)| partition)
            .collect()
    }

    /// Has a member leave its group.
    pub(crate) fn leave(&mut self, member: u32, context: &mut Context) {
        let slot = self.slots.get_mut(member as usize);
        if let Some(Client::Member(member)) = slot.map(|slot| &mut slot.client) {
            member.leave(context);
        }
    }

    /// True if a member has consumed records for which it has not sent a commit yet.
    pub(crate) fn owes_commit(&self, member: u32) -> bool {
        self.member(member).is_some_and(Member::owes_commit)
    }

    fn member(&self, id: u32) -> Option<&Member> {
        match &self.slots.get(id as usize)?.client {
            Client::Member(member) => Some(member),
            _ => None,
        }
    }
}
