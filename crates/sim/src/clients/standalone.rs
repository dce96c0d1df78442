//! A consumer that is not a group member. It commits offsets for several partitions at once,
//! fetches them, and deletes its group.

use std::time::Duration;

use tidelog_group::OffsetToCommit;
use tidelog_history::EventKind;
use tidelog_history::event::{CommitResult, Name, Request};
use tidelog_types::{ErrorCode, GroupId, Offset, TopicIdPartition};

use super::leaders::{Leaders, PendingRequest};
use crate::broker::partition_of;
use crate::context::Context;
use crate::message::{Address, ClientRequest, ClientResponse, Message};
use crate::network::NetworkEvent;
use crate::recorder::name;

const GROUP: &str = "keeper";
/// Maximum time that a commit or deletion may wait for replication.
const WAIT: Duration = Duration::from_secs(3);

/// The consumer's next action.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Task {
    /// Commits this offset for every partition. With `None`, commits increasing offsets for a
    /// random subset.
    Commit(Option<Offset>),
    Delete,
    /// Fetches the committed offset of this partition, or of a random one.
    FetchOffset(Option<TopicIdPartition>),
}

/// The outcome of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TaskOutcome {
    /// Result of a commit or a deletion.
    Settled(CommitResult),
    /// The committed offset.
    Offset(Option<Offset>),
    Refused,
}

/// The purpose of a pending request.
enum Purpose {
    Commit(Vec<Request>),
    Delete(Vec<Request>),
    Offset(Request),
}

/// The standalone consumer. It has at most one request in flight.
pub(super) struct StandaloneConsumer {
    address: Address,
    group: GroupId,
    leaders: Leaders,
    pending: Option<PendingRequest<Purpose>>,
    request_at: Duration,
    next_offset: u64,
    task: Option<Task>,
    outcome: Option<TaskOutcome>,
    /// If true, the consumer runs only the tasks that it is given.
    pub(super) is_quiet: bool,
}

impl StandaloneConsumer {
    pub(super) fn new(address: Address, context: &Context) -> Self {
        Self {
            address,
            group: GROUP.parse().expect("a group's id"),
            leaders: Leaders::default(),
            pending: None,
            request_at: Duration::ZERO,
            next_offset: 1,
            task: None,
            outcome: None,
            is_quiet: context.config.is_directed,
        }
    }

    /// Sets the next task.
    pub(super) fn assign_task(&mut self, task: Task) {
        self.task = Some(task);
        self.outcome = None;
    }

    /// Returns the outcome of the task, once it is done.
    pub(super) fn outcome(&self) -> Option<TaskOutcome> {
        self.outcome
    }

    pub(super) fn tick(&mut self, context: &mut Context) {
        self.leaders.refresh(self.address, context);
        if let Some(late) = self.pending.take_if(|pending| pending.is_expired(context)) {
            self.leaders.refused(self.coordinator(context), None);
            self.outcome = Some(settle(&late.purpose, CommitResult::Unknown, context));
        }
        if self.pending.is_some() || self.request_at > context.now {
            return;
        }
        let Some((leader, _)) = self.leaders.of(self.coordinator(context)) else {
            return;
        };
        let task = self.task.take();
        let Some(task) = task.or_else(|| (!self.is_quiet).then(|| random_task(context))) else {
            return;
        };
        self.request_at = context.now + context.random.millis(50, 600);
        let (body, about, wait) = match task {
            Task::Commit(offset) => self.commit(offset, context),
            Task::Delete => self.delete(context),
            Task::FetchOffset(partition) => self.fetch_offset(partition, context),
        };
        self.pending = Some(PendingRequest::request(
            self.address,
            leader,
            body,
            wait,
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
        if let ClientResponse::Refused(error) = &response {
            self.leaders.refused(self.coordinator(context), Some(error));
        }
        self.outcome = Some(on_response(&pending.purpose, response, context));
    }

    fn commit(&mut self, given: Option<Offset>, context: &mut Context) -> (ClientRequest, Purpose, Duration) {
        let (mut offsets, mut requests) = (Vec::new(), Vec::new());
        for topic in context.config.topics.clone() {
            for partition in topic.iter() {
                if given.is_none() && context.random.per_mille(300) {
                    continue;
                }
                let offset = given.unwrap_or(Offset(self.next_offset));
                self.next_offset += 1;
                requests.push(begin(partition, Some(offset), context));
                offsets.push(OffsetToCommit {
                    topic: topic.name.clone(),
                    topic_id: Some(topic.id),
                    partition: partition.partition,
                    offset: Some(offset),
                    is_beginning: false,
                    is_copy: false,
                    leader_epoch: None,
                    metadata: String::new(),
                });
            }
        }
        let body = ClientRequest::Commit {
            group: self.group.clone(),
            member: None,
            offsets,
        };
        (body, Purpose::Commit(requests), WAIT)
    }

    fn delete(&self, context: &mut Context) -> (ClientRequest, Purpose, Duration) {
        let partitions = context.config.partitions();
        let requests = partitions
            .into_iter()
            .map(|partition| begin(partition, None, context))
            .collect();
        let body = ClientRequest::DeleteGroup(self.group.clone());
        (body, Purpose::Delete(requests), WAIT)
    }

    fn fetch_offset(
        &self,
        given: Option<TopicIdPartition>,
        context: &mut Context,
    ) -> (ClientRequest, Purpose, Duration) {
        let partitions = context.config.partitions();
        let any = || context.random.pick(&partitions).expect("a run has partitions");
        let partition = given.unwrap_or_else(any);
        let request = Request(context.fresh());
        context.record(EventKind::OffsetRequested {
            request,
            group: group(),
            partition,
        });
        let body = ClientRequest::Offsets {
            group: self.group.clone(),
            member: None,
            partition,
        };
        (body, Purpose::Offset(request), Duration::ZERO)
    }

    fn coordinator(&self, context: &Context) -> TopicIdPartition {
        let topic = &context.config.offsets_topic;
        TopicIdPartition {
            topic_id: topic.id,
            partition: partition_of(&self.group, topic.partitions),
        }
    }
}

fn random_task(context: &mut Context) -> Task {
    match context.random.below(10) {
        0..5 => Task::Commit(None),
        5..7 => Task::Delete,
        _ => Task::FetchOffset(None),
    }
}

fn group() -> Name {
    name(GROUP)
}

fn begin(partition: TopicIdPartition, offset: Option<Offset>, context: &mut Context) -> Request {
    let request = Request(context.fresh());
    context.record(EventKind::CommitBegan {
        request,
        group: group(),
        partition,
        offset,
    });
    request
}

fn on_response(about: &Purpose, response: ClientResponse, context: &mut Context) -> TaskOutcome {
    match (about, response) {
        (Purpose::Offset(request), ClientResponse::Offset(offset, _)) => {
            context.record(EventKind::OffsetReturned {
                request: *request,
                offset,
            });
            TaskOutcome::Offset(offset)
        }
        (Purpose::Commit(_), ClientResponse::Committed(failures)) if failures.is_empty() => {
            context.history.stats.commits += 1;
            settle(about, CommitResult::Acknowledged, context)
        }
        // Some offsets were refused because their topic was deleted, or because the coordinator
        // does not know it yet.
        (Purpose::Commit(_), ClientResponse::Committed(_)) => settle(about, CommitResult::Unknown, context),
        (Purpose::Delete(_), ClientResponse::Done) => {
            context.history.stats.deleted_groups += 1;
            settle(about, CommitResult::Acknowledged, context)
        }
        // The group does not exist, so nothing was deleted.
        (Purpose::Delete(_), ClientResponse::Refused(error)) if error.code == ErrorCode::GroupIdNotFound => {
            settle(about, CommitResult::Refused, context)
        }
        // A deletion may have removed part of the group before it was refused.
        _ => settle(about, CommitResult::Unknown, context),
    }
}

fn settle(about: &Purpose, result: CommitResult, context: &mut Context) -> TaskOutcome {
    let (Purpose::Commit(requests) | Purpose::Delete(requests)) = about else {
        return TaskOutcome::Refused;
    };
    for request in requests {
        let request = *request;
        context.record(EventKind::CommitEnded { request, result });
    }
    TaskOutcome::Settled(result)
}
