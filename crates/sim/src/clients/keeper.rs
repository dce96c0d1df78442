//! A consumer that is not a group member. It commits offsets for several partitions at once,
//! fetches them, and deletes its group.

use std::time::Duration;

use tidelog_group::OffsetToCommit;
use tidelog_history::What;
use tidelog_history::event::{CommitResult, Name, Request};
use tidelog_types::{ErrorCode, GroupId, Offset, TopicIdPartition};

use super::leaders::{Leaders, Question};
use crate::broker::partition_of;
use crate::context::Context;
use crate::message::{Address, Answer, Ask, Message};
use crate::network::Heard;
use crate::recorder::name;

const GROUP: &str = "keeper";
/// Maximum time that a commit or deletion may wait for replication.
const WAIT: Duration = Duration::from_secs(3);

/// The consumer's next action.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Errand {
    /// Commits this offset for every partition. With `None`, commits increasing offsets for a
    /// random subset.
    Commit(Option<Offset>),
    Delete,
    /// Fetches the committed offset of this partition, or of a random one.
    AskOffset(Option<TopicIdPartition>),
}

/// The outcome of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Told {
    /// Result of a commit or a deletion.
    Settled(CommitResult),
    /// The committed offset.
    Offset(Option<Offset>),
    Refused,
}

/// The purpose of a pending request.
enum About {
    Commit(Vec<Request>),
    Delete(Vec<Request>),
    Offset(Request),
}

/// The standalone consumer. It has at most one request in flight.
pub(super) struct Keeper {
    address: Address,
    group: GroupId,
    leaders: Leaders,
    asked: Option<Question<About>>,
    ask_at: Duration,
    next_offset: u64,
    errand: Option<Errand>,
    told: Option<Told>,
    /// If true, the consumer runs only the tasks that it is given.
    pub(super) is_quiet: bool,
}

impl Keeper {
    pub(super) fn new(address: Address, context: &Context) -> Self {
        Self {
            address,
            group: GROUP.parse().expect("a group's id"),
            leaders: Leaders::default(),
            asked: None,
            ask_at: Duration::ZERO,
            next_offset: 1,
            errand: None,
            told: None,
            is_quiet: context.config.is_directed,
        }
    }

    /// Sets the next task.
    pub(super) fn send_out(&mut self, errand: Errand) {
        self.errand = Some(errand);
        self.told = None;
    }

    /// Returns the outcome of the task, once it is done.
    pub(super) fn told(&self) -> Option<Told> {
        self.told
    }

    pub(super) fn tick(&mut self, context: &mut Context) {
        self.leaders.refresh(self.address, context);
        if let Some(late) = self.asked.take_if(|asked| asked.is_over(context)) {
            self.leaders.refused(self.coordinator(context), None);
            self.told = Some(settle(&late.about, CommitResult::Unknown, context));
        }
        if self.asked.is_some() || self.ask_at > context.now {
            return;
        }
        let Some((leader, _)) = self.leaders.of(self.coordinator(context)) else {
            return;
        };
        let errand = self.errand.take();
        let Some(errand) = errand.or_else(|| (!self.is_quiet).then(|| any_errand(context))) else {
            return;
        };
        self.ask_at = context.now + context.random.millis(50, 600);
        let (ask, about, wait) = match errand {
            Errand::Commit(offset) => self.commit(offset, context),
            Errand::Delete => self.delete(context),
            Errand::AskOffset(partition) => self.ask_offset(partition, context),
        };
        self.asked = Some(Question::ask(self.address, leader, ask, wait, about, context));
    }

    pub(super) fn hear(&mut self, heard: Heard, context: &mut Context) {
        let Heard::Datagram(_, Message::Answer { id, answer }) = heard else {
            return;
        };
        if self.leaders.take(id, &answer) {
            return;
        }
        let Some(asked) = self.asked.take_if(|asked| asked.is_answered_by(id)) else {
            return;
        };
        context.history.seen.operations += 1;
        if let Answer::Refused(error) = &answer {
            self.leaders.refused(self.coordinator(context), Some(error));
        }
        self.told = Some(answered(&asked.about, answer, context));
    }

    fn commit(&mut self, given: Option<Offset>, context: &mut Context) -> (Ask, About, Duration) {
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
                    leader_epoch: None,
                    metadata: String::new(),
                });
            }
        }
        let ask = Ask::Commit {
            group: self.group.clone(),
            member: None,
            offsets,
        };
        (ask, About::Commit(requests), WAIT)
    }

    fn delete(&self, context: &mut Context) -> (Ask, About, Duration) {
        let partitions = context.config.partitions();
        let requests = partitions
            .into_iter()
            .map(|partition| begin(partition, None, context))
            .collect();
        let ask = Ask::DeleteGroup(self.group.clone());
        (ask, About::Delete(requests), WAIT)
    }

    fn ask_offset(&self, given: Option<TopicIdPartition>, context: &mut Context) -> (Ask, About, Duration) {
        let partitions = context.config.partitions();
        let any = || context.random.pick(&partitions).expect("a run has partitions");
        let partition = given.unwrap_or_else(any);
        let request = Request(context.fresh());
        context.record(What::OffsetAsked {
            request,
            group: group(),
            partition,
        });
        let ask = Ask::Offsets {
            group: self.group.clone(),
            member: None,
            partition,
        };
        (ask, About::Offset(request), Duration::ZERO)
    }

    fn coordinator(&self, context: &Context) -> TopicIdPartition {
        let topic = &context.config.offsets_topic;
        TopicIdPartition {
            topic_id: topic.id,
            partition: partition_of(&self.group, topic.partitions),
        }
    }
}

fn any_errand(context: &mut Context) -> Errand {
    match context.random.below(10) {
        0..5 => Errand::Commit(None),
        5..7 => Errand::Delete,
        _ => Errand::AskOffset(None),
    }
}

fn group() -> Name {
    name(GROUP)
}

fn begin(partition: TopicIdPartition, offset: Option<Offset>, context: &mut Context) -> Request {
    let request = Request(context.fresh());
    context.record(What::CommitBegan {
        request,
        group: group(),
        partition,
        offset,
    });
    request
}

fn answered(about: &About, answer: Answer, context: &mut Context) -> Told {
    match (about, answer) {
        (About::Offset(request), Answer::Offset(offset)) => {
            context.record(What::OffsetAnswered {
                request: *request,
                offset,
            });
            Told::Offset(offset)
        }
        (About::Commit(_), Answer::Committed(failures)) if failures.is_empty() => {
            context.history.seen.commits += 1;
            settle(about, CommitResult::Acknowledged, context)
        }
        // A topic is deleted, or the coordinator does not know it yet.
        (About::Commit(_), Answer::Committed(_)) => settle(about, CommitResult::Unknown, context),
        (About::Delete(_), Answer::Done) => {
            context.history.seen.deleted_groups += 1;
            settle(about, CommitResult::Acknowledged, context)
        }
        // The group does not exist, so nothing was deleted.
        (About::Delete(_), Answer::Refused(error)) if error.code == ErrorCode::GroupIdNotFound => {
            settle(about, CommitResult::Refused, context)
        }
        // A deletion may have removed part of the group before it was refused.
        _ => settle(about, CommitResult::Unknown, context),
    }
}

fn settle(about: &About, result: CommitResult, context: &mut Context) -> Told {
    let (About::Commit(requests) | About::Delete(requests)) = about else {
        return Told::Refused;
    };
    for request in requests {
        let request = *request;
        context.record(What::CommitEnded { request, result });
    }
    Told::Settled(result)
}
