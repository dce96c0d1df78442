//! Consumer group operations for members and operators.
//!
//! A group is served by its coordinator, the leader of one partition of `__consumer_offsets`. Any
//! other broker responds with NOT_COORDINATOR and names the coordinator.

mod offsets;
mod resets;
mod rights;
mod rounds;
mod starting;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::image::ClusterImage;
use tidelog_cluster::level;
use tidelog_fair::{Cpu, Limit, Pool, Resources};
use tidelog_group::{
    ClassicRequest, ClassicResponse, Command, Coordinator, GroupConfig, GroupDescription, GroupSummary,
    InstanceId, Join, MemberEpoch, MemberId, Poll, PollResponse, Reply, RequestId, StreamId, Subscription,
    Topics, subscribed_topics,
};
use tidelog_types::limits::MAX_PAGE_SIZE;
use tidelog_types::printable::is_printable;
use tidelog_types::{
    BrokerId, ErrorCode, GroupId, LeaderEpoch, PartitionIndex, Refusal, TopicIdPartition, TopicName,
    coordinator_partition,
};

use crate::clock::machine_ms;
use crate::coordinator::{leader, redirected};
use crate::group::{GroupKind, Groups};
use crate::service::access::Operation;
use crate::service::log::succession::Succession;
use crate::service::{Caller, TopicRef};

pub use crate::coordinator::{ReplicaLog, StateLog};
pub use crate::group::MemberStream;
pub use offsets::{GroupOffsets, PendingCommit};
pub use rights::known_partitions;
pub use rounds::GroupRounds;

/// Maximum time that a commit or deletion waits for replication.
pub const MAX_REPLICATION_WAIT: Duration = Duration::from_secs(10);

/// Maximum time to wait for the coordinator's reply to a KIP-848 heartbeat. It must stay below the
/// heartbeat interval of 5 s, after which librdkafka closes the connection.
const MAX_POLL_WAIT: Duration = Duration::from_secs(3);

const READS: Limit = Limit {
    name: "group_reads",
    unit: "reads of groups and their offsets",
    capacity: 24,
};

/// Returns the latest cluster image.
pub type Images = Arc<dyn Fn() -> Arc<ClusterImage> + Send + Sync>;

/// Serves the groups that this broker coordinates, and redirects requests for others. Cheap to
/// clone.
pub struct GroupService<L = ReplicaLog> {
    groups: Groups<L>,
    images: Images,
    cpu: Cpu,
    /// Bounds the results that wait to be encoded, and the reads ahead of a heartbeat.
    reads: Pool,
    resets: Arc<resets::Resets>,
    /// `None` on a log that has no other replicas.
    succession: Option<Succession>,
    /// `None` without partitions to read, in tests.
    rounds: Option<Arc<GroupRounds>>,
}

impl<L> Clone for GroupService<L> {
    fn clone(&self) -> Self {
        Self {
            groups: self.groups.clone(),
            images: Arc::clone(&self.images),
            cpu: self.cpu.clone(),
            reads: self.reads.clone(),
            resets: Arc::clone(&self.resets),
            succession: self.succession.clone(),
            rounds: self.rounds.clone(),
        }
    }
}

/// A topic and some of its partitions, as named in a member's request.
#[derive(Debug, Clone)]
pub struct NamedPartitions {
    pub topic: TopicRef,
    pub partitions: Vec<PartitionIndex>,
}

/// A request to join a group, or to resume an existing membership with the member's id and epoch.
#[derive(Debug)]
pub struct JoinRequest {
    pub group: GroupId,
    /// `None` for a new member, which gets an id.
    pub member: Option<MemberId>,
    pub epoch: MemberEpoch,
    /// Set for a static member.
    pub instance_id: Option<InstanceId>,
    pub subscription: Subscription,
    /// The partitions that a resuming member still owns.
    pub owned: Vec<NamedPartitions>,
    /// Maximum time that the member may spend processing records between polls. Zero means no
    /// limit.
    pub max_poll_interval: Duration,
    /// True if the member hands out records only while it has a lease.
    pub uses_lease: bool,
}

/// Refuses a new id that contains control characters or bidirectional text marks, which could be
/// used to fake lines in tool output. Existing groups with such ids can still be described and
/// deleted.
fn check_printable(what: &str, id: &str) -> Result<(), Refusal> {
    if id.chars().all(is_printable) {
        return Ok(());
    }
    let message = format!("{what} id {id:?} is not allowed: it contains control characters");
    Err(Refusal::new(ErrorCode::InvalidRequest, message))
}

/// The member on whose behalf a request is made. `None` for an operator's request.
pub type AsMember = Option<(MemberId, MemberEpoch)>;

impl<L: StateLog> GroupService<L> {
    /// Creates the service over this broker's coordinators.
    pub fn new(groups: Groups<L>, images: Images, resources: &Resources) -> Self {
        Self {
            groups,
            images,
            cpu: resources.cpu.clone(),
            reads: resources.pool(READS),
            resets: Arc::default(),
            succession: None,
            rounds: None,
        }
    }

    /// Makes each offset fetch confirm that this broker is still the coordinator (G12).
    #[must_use]
    pub fn with_succession(mut self, succession: Succession) -> Self {
        self.succession = Some(succession);
        self
    }

    /// Gives the groups positions where their members begin, and keeps those within the logs.
    #[must_use]
    pub fn with_rounds(mut self, rounds: Arc<GroupRounds>) -> Self {
        self.rounds = Some(rounds);
        self
    }

    fn now_ms(&self) -> i64 {
        self.rounds
            .as_ref()
            .map_or_else(machine_ms, |rounds| rounds.now_ms())
    }

    /// Decodes a request with a subscription. With a regular expression, that happens in the
    /// caller's CPU time, and one that could hold up the coordinator is refused.
    pub async fn compile<T: Send + 'static>(
        &self,
        caller: &Caller,
        regex: Option<String>,
        decode: impl FnOnce() -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        let Some(regex) = regex.filter(|regex| !regex.is_empty()) else {
            return decode();
        };
        let compiling = async move {
            let decoded = decode()?;
            Subscription::check_cost(&regex).map(|()| decoded)
        };
        self.cpu.run(&caller.party(), compiling).await
    }

    /// Returns a group's coordinator and its leader epoch.
    pub fn coordinator(&self, caller: &Caller, group: &GroupId) -> Result<(BrokerId, LeaderEpoch), Refusal> {
        tracing::trace!(%caller, %group, "find coordinator request");
        caller.authorize_group(Operation::Describe, group)?;
        leader::<GroupKind>(&self.image(), coordinator_partition(group)).ok_or_else(|| {
            let message = format!("group {group} currently has no coordinator");
            Refusal::new(ErrorCode::CoordinatorNotAvailable, message).with_advice("retry")
        })
    }

    /// Opens a member's stream. The result of the join arrives as an event.
    pub async fn join(&self, caller: &Caller, request: JoinRequest) -> Result<MemberStream, Refusal> {
        let join = self.checked(caller, request)?;
        let group = join.group.clone();
        let user = caller.creator(&self.image());
        self.redirecting(&group, self.groups.join(join, user)).await
    }

    /// Returns a member's stream for its next message, if the member still has the rights for its
    /// `subscription`.
    pub fn admit<'a>(
        &self,
        caller: &Caller,
        (group, subscription): (&GroupId, &Subscription),
        stream: &'a MemberStream,
    ) -> Result<&'a MemberStream, Refusal> {
        caller.authorize_member(group, (subscription, &self.topics()))?;
        Ok(stream)
    }

    /// Returns a new stream id for a member that polls for its assignment with heartbeats
    /// (KIP-848). The id identifies the member's connection.
    pub fn new_stream_id(&self) -> StreamId {
        self.groups.new_stream_id()
    }

    /// Handles a polling member's first heartbeat on a connection.
    pub async fn poll_join(
        &self,
        caller: &Caller,
        stream: StreamId,
        request: JoinRequest,
    ) -> Result<PollResponse, Refusal> {
        let join = Box::new(self.checked(caller, request)?);
        let group = join.group.clone();
        let user = caller.creator(&self.image());
        self.poll_reply(&group, |request| {
            Command::PollJoin {
                request,
                stream,
                join,
            }
            .by(user)
        })
        .await
    }

    /// Handles a polling member's later heartbeats. `subscription` is the member's current one,
    /// whether or not `poll` changes it.
    pub async fn poll(
        &self,
        caller: &Caller,
        stream: StreamId,
        subscription: &Subscription,
        poll: Poll,
    ) -> Result<PollResponse, Refusal> {
        caller.authorize_member(&poll.group, (subscription, &self.topics()))?;
        let (group, poll) = (poll.group.clone(), Box::new(poll));
        self.poll_reply(&group, |request| Command::Poll {
            request,
            stream,
            poll,
        })
        .await
    }

    /// Reports that a polling member's stream has ended.
    pub async fn disconnect(&self, group: &GroupId, stream: StreamId) {
        self.groups.disconnect(group, stream).await;
    }

    /// Removes a member; see [`Command::Remove`].
    pub async fn remove(
        &self,
        caller: &Caller,
        (group, member): (&GroupId, MemberId),
        stream: Option<StreamId>,
        keep_instance: bool,
    ) -> Result<(), Refusal> {
        tracing::trace!(%caller, %group, %member, "remove member request");
        caller.authorize_group(Operation::Read, group)?;
        let command = |request| Command::Remove {
            request,
            group: group.clone(),
            member,
            stream,
            keep_instance,
        };
        self.deletion_reply(group, MAX_POLL_WAIT, command).await
    }

    async fn poll_reply(
        &self,
        group: &GroupId,
        command: impl FnOnce(RequestId) -> Command,
    ) -> Result<PollResponse, Refusal> {
        self.redirecting(group, async {
            match self
                .groups
                .request(group, command)
                .await?
                .wait_for(MAX_POLL_WAIT)
                .await?
            {
                Reply::Polled(result) => result,
                other => unreachable!("unexpected reply to a heartbeat: {other:?}"),
            }
        })
        .await
    }

    async fn deletion_reply(
        &self,
        group: &GroupId,
        timeout: Duration,
        command: impl FnOnce(RequestId) -> Command,
    ) -> Result<(), Refusal> {
        self.redirecting(group, async {
            match self
                .groups
                .request(group, command)
                .await?
                .wait_for(timeout)
                .await?
            {
                Reply::Deleted(result) => result,
                other => unreachable!("unexpected reply to a deletion: {other:?}"),
            }
        })
        .await
    }

    /// Refuses an id that a new group cannot have. A queue's name gets `code`, as in Kafka.
    fn check_name(&self, group: &GroupId, code: ErrorCode) -> Result<(), Refusal> {
        if self.image().queue_by_name(group).is_some() {
            let text = format!("\"{group}\" is a queue, not a consumer group");
            return Err(
                Refusal::new(code, text).with_advice("choose another group id, or read it as a queue")
            );
        }
        check_printable("group", group.as_str())
    }

    fn checked(&self, caller: &Caller, request: JoinRequest) -> Result<Join, Refusal> {
        caller.authorize_member(&request.group, (&request.subscription, &self.topics()))?;
        self.check_name(&request.group, ErrorCode::GroupIdNotFound)?;
        if let Some(member) = &request.member {
            check_printable("member", member.as_str())?;
        }
        if let Some(instance) = &request.instance_id {
            check_printable("instance", instance.as_str())?;
        }
        let owned = self.resolve(&request.owned)?;
        Ok(Join {
            group: request.group,
            member: request.member.unwrap_or_else(new_member_id),
            epoch: request.epoch,
            instance_id: request.instance_id,
            subscription: request.subscription,
            owned: owned.into_iter().collect(),
            client_id: caller.client_id.to_string(),
            client_host: caller.host(),
            max_poll_interval: request.max_poll_interval,
            uses_lease: request.uses_lease,
        })
    }

    /// Handles a request of the classic group protocol. There is no timeout here, because the
    /// coordinator may hold the request during a rebalance.
    pub async fn classic(
        &self,
        caller: &Caller,
        group: &GroupId,
        classic: ClassicRequest,
    ) -> Result<ClassicResponse, Refusal> {
        tracing::trace!(%caller, %group, "classic group request");
        caller.authorize_group(Operation::Read, group)?;
        self.check_name(group, ErrorCode::InconsistentGroupProtocol)?;
        if let ClassicRequest::Join(join) = &classic {
            let instance = join.instance_id.as_ref().map_or("", InstanceId::as_str);
            check_printable("instance", instance)?;
            check_printable("member", join.fresh.as_str())?;
        }
        level::check_classic_groups(&self.image())?;
        if caller.is_restricted() {
            let topics = self.classic_topics(group, &classic).await;
            (topics.iter()).try_for_each(|topic| caller.authorize_offsets(Operation::Read, topic))?;
        }
        let user = caller.creator(&self.image());
        let command = |request| {
            Command::Classic {
                request,
                group: group.clone(),
                body: classic,
            }
            .by(user)
        };
        self.redirecting(group, async {
            match self.groups.request(group, command).await?.wait().await? {
                Reply::Classic(result) => result,
                other => unreachable!("unexpected reply to a classic request: {other:?}"),
            }
        })
        .await
    }

    /// Returns the topics of a classic member that joins, or renews its session.
    async fn classic_topics(&self, group: &GroupId, request: &ClassicRequest) -> BTreeSet<TopicName> {
        match request {
            ClassicRequest::Join(join) => subscribed_topics(&join.protocol_type, &join.protocols),
            ClassicRequest::Heartbeat { member, .. } => {
                let member = member.clone();
                let read = move |all: &Coordinator, group: &GroupId| Ok(all.classic_member(group, &member));
                // The heartbeat itself reports a coordinator that does not serve.
                let found = self.groups.read(group, read).await.ok().flatten();
                found.map_or_default(|(kind, member)| subscribed_topics(&kind, &member.protocols))
            }
            ClassicRequest::Sync(_) | ClassicRequest::Leave(_) => BTreeSet::new(),
        }
    }

    /// Lists this broker's groups with ids after `after`, sorted by id, and reports whether there
    /// are more. `size` defaults to, and is capped at, [`MAX_PAGE_SIZE`]. Groups that the caller
    /// may not describe are left out.
    pub async fn list(
        &self,
        caller: &Caller,
        mut after: Option<GroupId>,
        size: Option<usize>,
    ) -> Result<(Vec<GroupSummary>, bool), Refusal> {
        tracing::trace!(%caller, "list groups request");
        caller.authorize_any_user()?;
        let caller = caller.by_cluster_right(Operation::Describe);
        let max = MAX_PAGE_SIZE as usize;
        let size = size.map_or(max, |size| size.min(max));
        // A restricted caller may see few of the groups, so read many at a time.
        let step = if caller.is_restricted() { max } else { size } + 1;
        let _turn = self.reads.take(&caller.party(), 1).await;
        let mut groups = Vec::new();
        while groups.len() <= size {
            let read = self.groups.list(after, step).await?;
            let is_last = read.len() < step;
            after = read.last().map(|summary| summary.group.clone());
            let read = read.into_iter();
            groups.extend(read.filter(|summary| caller.may_on_group(Operation::Describe, &summary.group)));
            if is_last {
                break;
            }
        }
        let more = groups.len() > size;
        groups.truncate(size);
        Ok((groups, more))
    }

    /// Returns a group's description, without the topics that the caller may not describe.
    pub async fn describe(&self, caller: &Caller, group: &GroupId) -> Result<GroupDescription, Refusal> {
        tracing::trace!(%caller, %group, "describe group request");
        caller.authorize_group(Operation::Describe, group)?;
        let _turn = self.reads.take(&caller.party(), 1).await;
        let now_ms = self.now_ms();
        let read = || {
            self.groups.read(group, move |coordinator, group| {
                coordinator.describe(group, now_ms)
            })
        };
        let mut description = self.redirecting(group, read()).await?;
        let uncommitted = Vec::from_iter(description.uncommitted.iter().copied());
        if !description.offsets.is_empty() && self.find_beginnings(group, &uncommitted).await.is_some() {
            description = self.redirecting(group, read()).await?;
        }
        rights::hide_topics(caller, &self.topics(), &mut description);
        Ok(description)
    }

    /// Deletes an empty group and its offsets. Like a commit, it waits for replication.
    pub async fn delete(&self, caller: &Caller, group: &GroupId, within: Duration) -> Result<(), Refusal> {
        caller.authorize_group(Operation::Delete, group)?;
        let command = |request| Command::Delete {
            request,
            group: group.clone(),
        };
        let line = caller.audit(self.deed("group deleted", group).await);
        line.around(self.deletion_reply(group, within.min(MAX_REPLICATION_WAIT), command))
            .await
            .map(drop)
    }

    /// Authorizes an operation on a group's configs. A group has none of its own.
    pub fn with_configs(
        &self,
        caller: &Caller,
        group: &GroupId,
        operation: Operation,
    ) -> Result<(), Refusal> {
        caller.authorize_group(operation, group)
    }

    /// Returns the settings shared by all groups.
    pub fn config(&self) -> &GroupConfig {
        self.groups.config()
    }

    /// Returns the topics that can be assigned to groups, by id and name.
    pub fn topics(&self) -> Arc<Topics> {
        self.groups.topics()
    }

    /// Returns the latest local metadata, for locating coordinators.
    pub fn image(&self) -> Arc<ClusterImage> {
        (self.images)()
    }

    /// Resolves a member's partitions to topic ids. Topic names that no longer exist are skipped.
    pub fn resolve(&self, named: &[NamedPartitions]) -> Result<Vec<TopicIdPartition>, Refusal> {
        let count: usize = named.iter().map(|topic| topic.partitions.len()).sum();
        let topics = self.topics();
        let mut partitions = Vec::with_capacity(count);
        for NamedPartitions {
            topic,
            partitions: of,
        } in named
        {
            let topic_id = match topic {
                TopicRef::Id(id) | TopicRef::Named { id: Some(id), .. } => Some(*id),
                TopicRef::Named { name, id: None } => {
                    let name = name.parse().ok();
                    name.and_then(|name| topics.get(&name)).map(|topic| topic.id)
                }
            };
            if let Some(topic_id) = topic_id {
                let of_topic = |partition: &PartitionIndex| TopicIdPartition {
                    topic_id,
                    partition: *partition,
                };
                partitions.extend(of.iter().map(of_topic));
            }
        }
        Ok(partitions)
    }

    /// Adds the current coordinator to a NOT_COORDINATOR refusal.
    pub fn redirected(&self, group: &GroupId, error: Refusal) -> Refusal {
        redirected::<GroupKind>(&self.image(), coordinator_partition(group), error)
    }

    async fn redirecting<T>(
        &self,
        group: &GroupId,
        call: impl Future<Output = Result<T, Refusal>>,
    ) -> Result<T, Refusal> {
        call.await.map_err(|error| self.redirected(group, error))
    }
}

/// Returns a random id for a member that has none.
pub fn new_member_id() -> MemberId {
    let id = uuid::Uuid::new_v4().to_string();
    id.parse().expect("a UUID is a member id")
}
