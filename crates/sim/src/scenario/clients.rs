//! Scenario actions of producers, consumers and members.

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_history::EventKind;
use tidelog_history::event::{CommitResult, SendId, Value};
use tidelog_types::Offset;

use super::{CHECK_INTERVAL, Cluster, TIMEOUT};
use crate::clients::{Task, TaskOutcome};

/// A handle for asserting the outcome of a sent record.
pub struct SentRecord<'a> {
    cluster: &'a mut Cluster,
    name: String,
    send: SendId,
}

/// The outcome of a send, as its producer knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SendOutcome {
    InFlight,
    Acknowledged,
    /// The record is certainly not stored.
    Refused,
    /// The record may be stored.
    Unknown,
}

impl SentRecord<'_> {
    /// Waits until the record is acknowledged.
    #[track_caller]
    pub fn is_acknowledged(self) {
        self.has(SendOutcome::Acknowledged);
    }

    /// Waits until the send fails and the producer knows that the record is not stored.
    #[track_caller]
    pub fn is_refused(self) {
        self.has(SendOutcome::Refused);
    }

    /// Waits until the send fails with an unknown outcome.
    #[track_caller]
    pub fn is_in_doubt(self) {
        self.has(SendOutcome::Unknown);
    }

    /// Advances time and checks that the record stays unacknowledged.
    #[track_caller]
    pub fn is_not_acknowledged_for(self, time: Duration) {
        let send = self.send;
        self.cluster
            .throughout(time, |now| now.outcome(send) != SendOutcome::Acknowledged);
    }

    #[track_caller]
    fn has(self, outcome: SendOutcome) {
        let (cluster, send) = (self.cluster, self.send);
        cluster.until(|now| now.outcome(send) != SendOutcome::InFlight);
        let seen = cluster.outcome(send);
        if seen != outcome {
            let name = &self.name;
            cluster.fail(&format!("record {name:?} is to be {outcome:?} and is {seen:?}"));
        }
    }
}

impl Cluster {
    /// Sends a record to the scenario's first partition, idempotently and with `acks=all`. The
    /// record gets a key that no earlier record has used, unless all keys are used up.
    ///
    /// # Panics
    /// If the producer cannot send, because too many batches are in flight or there is no leader.
    #[track_caller]
    pub fn produce(&mut self, name: &str) -> SentRecord<'_> {
        let used: BTreeSet<_> = self.values.keys().map(|value| value.key()).collect();
        let is_free = |value: Value| used.len() as u64 == Value::KEYS || !used.contains(&value.key());
        let value = self.fresh(|value| !value.deletes_key() && is_free(value));
        self.send(name, value)
    }

    /// Sends a tombstone for the key of an earlier record.
    ///
    /// # Panics
    /// Like [`Self::produce`], and if no record has that name.
    #[track_caller]
    pub fn delete_key_of(&mut self, sent: &str, name: &str) -> SentRecord<'_> {
        let of_name = self.values.iter().find(|(_, known)| *known == sent);
        let key = of_name.expect("a record of that name was sent").0.key();
        let value = self.fresh(|value| value.deletes_key() && value.key() == key);
        self.send(name, value)
    }

    /// Returns a new record value that satisfies `fits`.
    fn fresh(&mut self, fits: impl Fn(Value) -> bool) -> Value {
        loop {
            let value = Value(self.world.context.fresh());
            if fits(value) {
                return value;
            }
        }
    }

    #[track_caller]
    fn send(&mut self, name: &str, value: Value) -> SentRecord<'_> {
        let partition = self.partition();
        self.values.insert(value, name.to_owned());
        let began = self.world.context.now;
        let send = loop {
            let world = &mut self.world;
            if let Some(send) = world.clients.send(partition, vec![value], &mut world.context) {
                break send;
            }
            if self.world.context.now > began + TIMEOUT {
                self.fail(&format!("record {name:?} cannot be sent"));
            }
            self.pass(CHECK_INTERVAL);
        };
        self.sends.insert(name.to_owned(), send);
        self.sent(name)
    }

    /// Returns the handle of an earlier record.
    ///
    /// # Panics
    /// If no record has that name.
    #[track_caller]
    pub fn sent(&mut self, name: &str) -> SentRecord<'_> {
        let send = self.sends.get(name).copied();
        SentRecord {
            send: send.unwrap_or_else(|| panic!("no record {name:?} was sent")),
            cluster: self,
            name: name.to_owned(),
        }
    }

    /// Deletes all but the newest `left` records of the scenario's first partition. Returns once
    /// the leader has trimmed its log; the followers trim later.
    #[track_caller]
    pub fn trim_to(&mut self, left: u64) {
        let (partition, before) = (self.partition(), self.stats().trims);
        self.world.clients.trim(partition, left);
        self.until(|now| now.stats().trims > before);
        // Do not wait for the response. It may be delayed until a stopped replica has left the ISR.
        self.world.clients.stop_trimming();
    }

    /// Reads all partitions from start to end, and returns the names of the records.
    #[track_caller]
    pub fn read_all(&mut self) -> Vec<String> {
        let world = &mut self.world;
        let reader = world.clients.read(&mut world.context);
        self.until(|now| now.world.clients.have_read(reader).is_some());
        let records = self.world.clients.have_read(reader).unwrap_or_default();
        records.iter().map(|record| self.name_of(record.value)).collect()
    }

    /// Commits an offset for every partition in the standalone consumer's group, which has no
    /// members. Retries until the commit is acknowledged.
    #[track_caller]
    pub fn commit(&mut self, offset: u64) {
        let task = Task::Commit(Some(Offset(offset)));
        self.run_until(task, |result| {
            *result == TaskOutcome::Settled(CommitResult::Acknowledged)
        });
    }

    /// Deletes the standalone consumer's group. Returns true if the deletion was acknowledged.
    #[track_caller]
    pub fn delete_group(&mut self) -> bool {
        self.run(Task::Delete) == TaskOutcome::Settled(CommitResult::Acknowledged)
    }

    /// Returns the offset that the standalone consumer's group has committed for the scenario's
    /// first partition.
    #[track_caller]
    pub fn committed(&mut self) -> Option<u64> {
        let task = Task::FetchOffset(Some(self.partition()));
        match self.run_until(task, |result| matches!(result, TaskOutcome::Offset(_))) {
            TaskOutcome::Offset(offset) => offset.map(|offset| offset.0),
            TaskOutcome::Settled(_) | TaskOutcome::Refused => unreachable!("it was waited for"),
        }
    }

    /// Returns the members of the group that reads all topics. The owner of the scenario's first
    /// partition comes first.
    ///
    /// # Panics
    /// If the group does not have `COUNT` members.
    #[track_caller]
    pub fn members<const COUNT: usize>(&self) -> [u32; COUNT] {
        let mut members = self.world.clients.members();
        let owns = |member: &u32| self.world.clients.owned_by(*member).contains(&self.partition());
        members.sort_by_key(|member| !owns(member));
        members
            .try_into()
            .unwrap_or_else(|_| self.fail(&format!("the group has not {COUNT} members")))
    }

    /// Has a member leave the group gracefully. A new member joins in its place some time later.
    pub fn leave(&mut self, member: u32) {
        self.world.clients.leave(member, &mut self.world.context);
    }

    /// True if a member has consumed records for which it has not sent a commit yet.
    pub fn owes_commit(&self, member: u32) -> bool {
        self.world.clients.owes_commit(member)
    }

    /// Returns the number of partitions that a member owns.
    pub fn owned_by(&self, member: u32) -> usize {
        self.world.clients.owned_by(member).len()
    }

    /// Repeats a task until it has the wanted outcome.
    #[track_caller]
    fn run_until(&mut self, task: Task, is_wanted: impl Fn(&TaskOutcome) -> bool) -> TaskOutcome {
        let until = self.world.context.now + TIMEOUT;
        loop {
            let result = self.run(task);
            if is_wanted(&result) {
                return result;
            }
            if self.world.context.now >= until {
                self.fail(&format!("{task:?} came to nothing for {TIMEOUT:?}: {result:?}"));
            }
        }
    }

    #[track_caller]
    fn run(&mut self, task: Task) -> TaskOutcome {
        self.world.clients.assign_task(task);
        self.until(|now| now.world.clients.task_outcome().is_some());
        self.world.clients.task_outcome().expect("it was waited for")
    }

    pub(super) fn name_of(&self, value: Value) -> String {
        let name = self.values.get(&value);
        name.cloned().unwrap_or_else(|| format!("#{}", value.0))
    }

    fn outcome(&self, send: SendId) -> SendOutcome {
        let events = self.world.context.history.events().iter().rev();
        let mut outcomes = events.filter_map(|event| match &event.kind {
            EventKind::SendAcknowledged { send: known, .. } if *known == send => {
                Some(SendOutcome::Acknowledged)
            }
            EventKind::SendRefused { send: known } if *known == send => Some(SendOutcome::Refused),
            EventKind::SendUnknown { send: known } if *known == send => Some(SendOutcome::Unknown),
            EventKind::SendBegan { send: known, .. } if *known == send => Some(SendOutcome::InFlight),
            _ => None,
        });
        outcomes.next().unwrap_or(SendOutcome::InFlight)
    }
}
