//! Members that ask instead of being told: KIP-848 as Kafka's clients speak it.
//!
//! Tidelog's own clients hold a stream and are told at once of an assignment. Kafka's send a
//! heartbeat now and then, and its answer says what changed. So their connection holds the stream
//! for them, a [`Seat`]: to the coordinator both are the same, and they share groups. What a member
//! is answered, and what its words acknowledge, is decided by [`Polled`].
//!
//! A member has one stream. Where it comes by another connection, the older one's has ended, and a
//! late heartbeat changes nothing any more.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use tidelog_group::{
    Acknowledgement, Command, Effect, MemberDescription, MemberEpoch, MemberId, Polled, Subscription,
    by_topic,
};
use tidelog_kafka::Request;
use tidelog_kafka::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use tidelog_kafka::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use tidelog_types::{ErrorCode, GroupId, PartitionIndex, Refusal, TopicId, TopicIdPartition, TopicName};
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, timeout_at};

use super::groups::{group_id, instance_id, known_member, member_id};
use super::said::{Begun, at_once, to_its_end};
use super::{Call, millis, text};
use crate::group::MemberStream;
use crate::service::TopicRef;
use crate::service::groups::{JoinRequest, NamedPartitions};

/// How long a coordinator may take to answer a heartbeat. librdkafka gives up after the interval at
/// which it is told to send them, 5 s, and ends the connection.
const ANSWERS_WITHIN: Duration = Duration::from_secs(3);
/// How long a member that joins waits for partitions. Without any it asks again later.
const FIRST_WITHIN: Duration = Duration::from_millis(500);
/// Most members of one connection; a client has one.
const MAX_SEATS: usize = 64;
/// What stands for the epoch of a member that leaves, and of a static one that will be back.
const LEAVES: i32 = -1;
const WILL_BE_BACK: i32 = -2;

/// The members that came by a connection.
#[derive(Default)]
pub(super) struct Seats(Mutex<HashMap<(GroupId, MemberId), Seat>>);

/// A member's stream, and what the member knows.
struct Seat {
    stream: MemberStream,
    events: mpsc::Receiver<Effect>,
    subscription: Subscription,
    polled: Polled,
}

pub(super) fn begin(call: Call, request: Request) -> Begun {
    let message = match call.read::<ConsumerGroupHeartbeatRequest>(request) {
        Ok(message) => message,
        Err(ended) => return at_once(ended),
    };
    let leaves = message.member_epoch < 0;
    let said: Begun = Box::pin(async move {
        let answer = heartbeat(call.clone(), message).await;
        call.says::<ConsumerGroupHeartbeatRequest>(&answer)
    });
    if leaves { to_its_end(said) } else { said }
}

async fn heartbeat(call: Call, request: ConsumerGroupHeartbeatRequest) -> ConsumerGroupHeartbeatResponse {
    let answer = match request.member_epoch {
        LEAVES | WILL_BE_BACK => leave(&call, &request).await,
        0.. => beat(&call, &request).await,
        other => {
            let message = format!("there is no member epoch {other}");
            Err(Refusal::new(ErrorCode::InvalidRequest, message))
        }
    };
    answer.unwrap_or_else(|error| {
        tracing::debug!(caller = %call.caller, group = %*request.group_id, %error, "a member is refused");
        let (code, message) = call.told(&error);
        ConsumerGroupHeartbeatResponse::default()
            .with_error_code(code)
            .with_error_message(message)
    })
}

/// A member joins, goes on by this connection, or lives.
async fn beat(
    call: &Call,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<ConsumerGroupHeartbeatResponse, Refusal> {
    let group = group_id(&request.group_id)?;
    let epoch = MemberEpoch(request.member_epoch.unsigned_abs());
    let mut seats = call.connection.seats.0.lock().await;
    let key = member_id(&request.member_id)?.map(|member| (group.clone(), member));
    let key = key.filter(|key| epoch != MemberEpoch::NONE && seats.contains_key(key));
    let says_all = request.topic_partitions.is_some()
        && (request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some());
    let key = match key {
        Some(key) => key,
        None if epoch != MemberEpoch::NONE && !says_all => {
            // After this code clients say all.
            let message = "this connection does not know the member: say everything of it again";
            return Err(Refusal::new(ErrorCode::CoordinatorNotAvailable, message));
        }
        None if seats.len() >= MAX_SEATS => {
            let message = format!("a connection serves {MAX_SEATS} members: open another one");
            return Err(Refusal::new(ErrorCode::GroupMaxSizeReached, message));
        }
        None => {
            let joining = joining(call, group.clone(), epoch, request)?;
            let (member, mut seat) = open(call, joining).await?;
            if epoch == MemberEpoch::NONE {
                seat.wait_for_partitions().await?;
            }
            let key = (group, member);
            seats.insert(key.clone(), seat);
            key
        }
    };
    let seat = seats.get_mut(&key).expect("it sits here");
    if let Err(error) = seat.hear(epoch, request).await {
        end(&mut seats, &key).await;
        return Err(error);
    }
    let (epoch, partitions) = seat.polled.tell(says_all);
    let interval = call.api.groups.config().heartbeat_interval;
    Ok(ConsumerGroupHeartbeatResponse::default()
        .with_member_id(Some(text(key.1.as_str())))
        .with_member_epoch(epoch.0.cast_signed())
        .with_heartbeat_interval_ms(interval.as_millis() as i32)
        .with_assignment(partitions.map(|partitions| assignment(&partitions))))
}

async fn leave(
    call: &Call,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<ConsumerGroupHeartbeatResponse, Refusal> {
    let group = group_id(&request.group_id)?;
    let member = known_member(&request.member_id)?;
    let seat = call
        .connection
        .seats
        .0
        .lock()
        .await
        .remove(&(group.clone(), member.clone()));
    let seat = match seat {
        Some(seat) => seat,
        None => {
            let known = known(call, &group, &member).await?;
            open(call, as_known(group, known)).await?.1
        }
    };
    vacate(seat, request.member_epoch == WILL_BE_BACK).await;
    Ok(ConsumerGroupHeartbeatResponse::default()
        .with_member_id(Some(text(member.as_str())))
        .with_member_epoch(request.member_epoch))
}

/// Removes a member on behalf of an administrator.
pub(super) async fn remove(call: &Call, group: GroupId, member: MemberDescription) -> Result<(), Refusal> {
    let (_, seat) = open(call, as_known(group, member)).await?;
    vacate(seat, false).await;
    Ok(())
}

async fn vacate(mut seat: Seat, keeps_instance: bool) {
    seat.stream
        .send(|stream| Command::Leave {
            stream,
            keep_instance: keeps_instance,
        })
        .await;
    let until = Instant::now() + ANSWERS_WITHIN;
    // It has left when its stream ends, and need not know how.
    while let Ok(Some(_)) = seat.next(until).await {}
}

/// A member that joins, or that came by another connection before, as it says itself.
fn joining(
    call: &Call,
    group: GroupId,
    epoch: MemberEpoch,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<JoinRequest, Refusal> {
    let rebalance_timeout = millis(request.rebalance_timeout_ms);
    Ok(JoinRequest {
        group,
        member: member_id(&request.member_id)?,
        epoch,
        instance_id: instance_id(request.instance_id.as_ref())?,
        subscription: subscription(None, request)?,
        owned: named(&owned(request).unwrap_or_default()),
        asks: true,
        max_poll_interval: Polled::max_poll_interval(rebalance_timeout, call.api.groups.config()),
    })
}

/// A member that leaves by a connection that does not know it. Clients have forgotten by then what
/// they read.
fn as_known(group: GroupId, known: MemberDescription) -> JoinRequest {
    JoinRequest {
        group,
        member: Some(known.member),
        epoch: known.epoch,
        instance_id: known.value.instance_id.clone(),
        subscription: known.value.subscription.clone(),
        owned: named(&known.owned),
        asks: true,
        max_poll_interval: known.value.max_poll_interval,
    }
}

fn named(partitions: &BTreeSet<TopicIdPartition>) -> Vec<NamedPartitions> {
    let topics = by_topic(partitions).into_iter();
    let named = topics.map(|(id, partitions)| NamedPartitions {
        topic: TopicRef::Id(id),
        partitions,
    });
    named.collect()
}

/// Opens a member's stream.
async fn open(call: &Call, joining: JoinRequest) -> Result<(MemberId, Seat), Refusal> {
    let subscription = joining.subscription.clone();
    let owned = call.api.groups.resolve(&joining.owned)?;
    let polled = Polled::new(joining.epoch, owned.into_iter().collect());
    let mut stream = call.api.groups.join(&call.caller, joining).await?;
    let mut seat = Seat {
        events: stream.take_events().expect("nobody else has taken the events"),
        stream,
        subscription,
        polled,
    };
    match seat.next(Instant::now() + ANSWERS_WITHIN).await? {
        Some(Effect::Joined { member, .. }) => Ok((member, seat)),
        _ => Err(unanswered()),
    }
}

async fn known(call: &Call, group: &GroupId, member: &MemberId) -> Result<MemberDescription, Refusal> {
    let unknown = || {
        let message = format!("group {group} has no member {member}: join again");
        Refusal::new(ErrorCode::UnknownMemberId, message)
    };
    let described = call.api.groups.describe(&call.caller, group).await;
    let described = described.map_err(|error| match error.code {
        ErrorCode::GroupIdNotFound => unknown(),
        _ => error,
    })?;
    let mut members = described.members.into_iter();
    members.find(|known| known.member == *member).ok_or_else(unknown)
}

impl Seats {
    /// The newer epoch in which a member's request about these partitions counts, if it was moved
    /// on since it was told, or told since it asked.
    pub(super) async fn newer(
        &self,
        group: &GroupId,
        (member, epoch): &(MemberId, MemberEpoch),
        partitions: &BTreeSet<TopicIdPartition>,
    ) -> Option<MemberEpoch> {
        let mut seats = self.0.lock().await;
        let key = (group.clone(), member.clone());
        let seat = seats.get_mut(&key)?;
        if seat.ask(*epoch).await.is_err() {
            end(&mut seats, &key).await;
            return None;
        }
        let counts_in = seat.polled.epoch_of(*epoch, partitions);
        counts_in.filter(|newest| newest != epoch)
    }

    /// The connection is gone. Its members' sessions go on.
    pub(super) async fn end(&self) {
        for (_, seat) in self.0.lock().await.drain() {
            seat.stream.send(|stream| Command::Disconnected { stream }).await;
        }
    }
}

/// A member's stream is at its end, or did not answer in time.
async fn end(seats: &mut HashMap<(GroupId, MemberId), Seat>, key: &(GroupId, MemberId)) {
    if let Some(seat) = seats.remove(key) {
        seat.stream.send(|stream| Command::Disconnected { stream }).await;
    }
}

impl Seat {
    /// Hands on what a member says, and hears what its coordinator has to say.
    async fn hear(
        &mut self,
        epoch: MemberEpoch,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> Result<(), Refusal> {
        let subscription = subscription(Some(&self.subscription), request)?;
        if subscription != self.subscription {
            self.stream
                .send(|stream| Command::Subscribe {
                    stream,
                    subscription: subscription.clone(),
                })
                .await;
            self.subscription = subscription;
        }
        if let Some(owned) = owned(request) {
            let said = self.polled.says(owned);
            self.acknowledge(said).await;
        }
        self.ask(epoch).await?;
        if let Some(unsaid) = self.polled.unsaid() {
            self.acknowledge(unsaid).await;
            self.ask(epoch).await?;
        }
        Ok(())
    }

    async fn acknowledge(&self, (version, owned): Acknowledgement) {
        self.stream
            .send(|stream| Command::Revoked {
                stream,
                version,
                owned,
            })
            .await;
    }

    /// A heartbeat. Everything that was told before its answer is known then.
    async fn ask(&mut self, epoch: MemberEpoch) -> Result<(), Refusal> {
        self.stream
            .send(|stream| Command::Heartbeat { stream, epoch })
            .await;
        let until = Instant::now() + ANSWERS_WITHIN;
        loop {
            match self.next(until).await? {
                Some(Effect::HeartbeatAnswer { .. }) => return Ok(()),
                Some(_) => {}
                None => return Err(unanswered()),
            }
        }
    }

    async fn wait_for_partitions(&mut self) -> Result<(), Refusal> {
        let until = Instant::now() + FIRST_WITHIN;
        while self.polled.has_nothing() && self.next(until).await?.is_some() {}
        Ok(())
    }

    /// The next that its coordinator tells, if there is something in time.
    async fn next(&mut self, until: Instant) -> Result<Option<Effect>, Refusal> {
        let Ok(effect) = timeout_at(until, self.events.recv()).await else {
            return Ok(None);
        };
        let effect = effect.ok_or_else(unanswered)?;
        self.polled.hear(&effect);
        if let Effect::End { error, .. } = effect {
            return Err(error.unwrap_or_else(|| {
                let message = "the member has left its group: join again";
                Refusal::new(ErrorCode::UnknownMemberId, message)
            }));
        }
        Ok(Some(effect))
    }
}

fn unanswered() -> Refusal {
    let message = "the group's coordinator did not answer in time: ask again";
    Refusal::new(ErrorCode::CoordinatorNotAvailable, message)
}

/// What a member wants to read. What it does not name is as it was.
fn subscription(
    before: Option<&Subscription>,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<Subscription, Refusal> {
    if let Some(before) = before
        && request.subscribed_topic_names.is_none()
        && request.subscribed_topic_regex.is_none()
        && request.server_assignor.is_none()
    {
        return Ok(before.clone());
    }
    let invalid = |invalid| Refusal::new(ErrorCode::InvalidTopicException, format!("{invalid}"));
    let topics: BTreeSet<TopicName> = match &request.subscribed_topic_names {
        Some(names) => {
            let names = names.iter().map(|name| name.as_str().parse().map_err(invalid));
            names.collect::<Result<_, Refusal>>()?
        }
        None => before.map(|before| before.topics().clone()).unwrap_or_default(),
    };
    let regex = match &request.subscribed_topic_regex {
        Some(regex) => Some(regex.to_string()),
        None => before.and_then(|before| before.regex().map(str::to_owned)),
    };
    let assignor = match &request.server_assignor {
        Some(assignor) => assignor.parse()?,
        None => before.map(Subscription::assignor).unwrap_or_default(),
    };
    if request.subscribed_topic_names.is_some() && topics.is_empty() && regex.iter().all(String::is_empty) {
        // Of a pattern that a client evaluates itself, and that matches nothing now.
        return Ok(Subscription::restored(topics, None, assignor));
    }
    Subscription::new(topics, regex, assignor)
}

fn owned(request: &ConsumerGroupHeartbeatRequest) -> Option<BTreeSet<TopicIdPartition>> {
    let topics = request.topic_partitions.as_ref()?.iter();
    let partitions = topics.flat_map(|topic| {
        let numbers = topic.partitions.iter();
        let numbers = numbers.filter_map(|number| u32::try_from(*number).ok());
        numbers.map(|number| TopicIdPartition {
            topic_id: TopicId(topic.topic_id),
            partition: PartitionIndex(number),
        })
    });
    Some(partitions.collect())
}

fn assignment(partitions: &BTreeSet<TopicIdPartition>) -> Assignment {
    let topics = by_topic(partitions).into_iter().map(|(id, partitions)| {
        let numbers = partitions.iter().map(|partition| partition.0.cast_signed());
        TopicPartitions::default()
            .with_topic_id(id.0)
            .with_partitions(numbers.collect())
    });
    Assignment::default().with_topic_partitions(topics.collect())
}
