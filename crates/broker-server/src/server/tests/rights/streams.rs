//! Rights that change while a stream is open, a fetch waits, or a member is in its group.

use std::assert_matches;

use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::{HeartbeatRequest, JoinGroupRequest};
use tidelog_cluster::security::Operation::{Describe, Read, Write};
use tidelog_cluster::security::{Resource, Rule};
use tidelog_proto::v1;
use tidelog_proto::v1::session_event::Event;
use tidelog_proto::v1::session_request::Request as MemberRequest;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Streaming;

use super::kafka_calls::consumer_join;
use super::rig::{GROUP, Rig, TOPIC, allow, fetch, join, named, produce, to_topic};
use crate::server::tests::TIMEOUT;

pub(super) fn requests<T>(first: T) -> (mpsc::UnboundedSender<T>, UnboundedReceiverStream<T>) {
    let (sender, receiver) = mpsc::unbounded_channel();
    sender.send(first).unwrap();
    (sender, UnboundedReceiverStream::new(receiver))
}

pub(super) async fn next<T>(responses: &mut Streaming<T>) -> T {
    let response = tokio::time::timeout(TIMEOUT, responses.message()).await;
    response.unwrap().unwrap().unwrap()
}

pub(super) fn code(error: Option<&v1::Error>) -> i32 {
    error.map_or(0, |error| error.code)
}

fn member_rules() -> [Rule; 2] {
    [
        allow(Read, Resource::Group(GROUP)),
        allow(Read, Resource::Topic(TOPIC)),
    ]
}

#[tokio::test]
async fn produce_stream_follows_rules_with_next_request() {
    let rig = Rig::start().await;
    let (sender, stream) = requests(produce(TOPIC, 1));
    let mut responses = rig.user.log().produce_stream(stream).await.unwrap().into_inner();
    assert_eq!(code(next(&mut responses).await.partitions[0].error.as_ref()), 29);
    for (rule, expected) in [(Some(allow(Write, Resource::Topic(TOPIC))), 0), (None, 29)] {
        rig.set_rules(rule).await;
        sender.send(produce(TOPIC, 1)).unwrap();
        assert_eq!(
            code(next(&mut responses).await.partitions[0].error.as_ref()),
            expected
        );
    }
}

/// Takes READ away while a fetch waits, and appends a record. Returns the error code and the number
/// of batches for that fetch, and then for the stream's next one.
async fn fetches_after_revocation(rig: &Rig) -> [(i32, usize); 2] {
    rig.set_rules([allow(Read, Resource::Topic(TOPIC))]).await;
    let (sender, stream) = requests(v1::FetchRequest {
        max_wait_ms: TIMEOUT.as_millis() as u32,
        min_bytes: 1,
        ..fetch(TOPIC, 1)
    });
    let mut responses = rig.user.log().fetch_stream(stream).await.unwrap().into_inner();
    let mut outcome = async || {
        let partition = next(&mut responses).await.partitions.remove(0);
        (code(partition.error.as_ref()), partition.batches.len())
    };
    // Fetches begin in order, so the first one is waiting once the second one is answered.
    sender.send(fetch(TOPIC, 0)).unwrap();
    assert_eq!(outcome().await, (0, 1));
    rig.set_rules([]).await;
    rig.append(TOPIC, 1).await;
    let waited = outcome().await;
    sender.send(fetch(TOPIC, 0)).unwrap();
    [waited, outcome().await]
}

#[tokio::test]
async fn sec3_waiting_fetch_gets_no_record_after_read_is_removed() {
    let rig = Rig::start().await;
    assert_eq!(fetches_after_revocation(&rig).await, [(29, 0), (29, 0)]);
}

#[cfg(feature = "mutants")]
#[tokio::test]
async fn sec3_mutant_judge_fetch_once_hands_out_a_record() {
    use tidelog_types::mutant::{Mutant, switch_here};
    let rig = Rig::start().await;
    switch_here(Some(Mutant::JudgeFetchOnce));
    let outcomes = fetches_after_revocation(&rig).await;
    switch_here(None);
    assert_eq!(outcomes, [(0, 1), (29, 0)]);
}

/// Returns the error that ends a session.
async fn end(events: &mut Streaming<v1::SessionEvent>) -> v1::Error {
    loop {
        if let Some(Event::Ended(error)) = next(events).await.event {
            return error;
        }
    }
}

/// Joins with the rights of a member, replaces the rules, sends `request`, and returns the error
/// that ends the session.
async fn end_after(rig: &Rig, rules: &[Rule], request: MemberRequest) -> v1::Error {
    rig.set_rules(member_rules()).await;
    let (sender, stream) = requests(join(GROUP, to_topic(TOPIC)));
    let mut events = rig.user.groups().session(stream).await.unwrap().into_inner();
    assert_matches!(next(&mut events).await.event, Some(Event::Joined(_)));
    rig.set_rules(rules.to_vec()).await;
    sender
        .send(v1::SessionRequest {
            request: Some(request),
        })
        .unwrap();
    end(&mut events).await
}

#[tokio::test]
async fn session_ends_with_next_heartbeat_after_right_is_removed() {
    let rig = Rig::start().await;
    let [group, topic] = member_rules();
    for (left, expected) in [(topic, 30), (group, 29)] {
        let heartbeat = MemberRequest::Heartbeat(v1::Heartbeat::default());
        assert_eq!(end_after(&rig, &[left], heartbeat).await.code, expected);
    }
}

#[tokio::test]
async fn session_refuses_wide_pattern_at_once_and_as_change() {
    let rig = Rig::start().await;
    let everything = v1::Subscribe {
        topic_regex: Some(".*".to_owned()),
        ..Default::default()
    };
    for change in [everything.clone(), to_topic("secrets")] {
        let change = MemberRequest::Subscribe(change);
        assert_eq!(end_after(&rig, &member_rules(), change).await.code, 29);
    }
    let (_sender, stream) = requests(join(GROUP, everything));
    let mut events = rig.user.groups().session(stream).await.unwrap().into_inner();
    let error = end(&mut events).await;
    assert_eq!(error.code, 29);
    assert!(
        error
            .message
            .ends_with("tidelog acl add billing describe 'topic:*'"),
        "{error:?}"
    );
}

#[tokio::test]
async fn kafka_member_is_checked_with_every_heartbeat() {
    let rig = Rig::start().await;
    let [group, topic] = member_rules();
    let mut kafka = rig.kafka().await;
    let everything = || Some(named(".*"));
    for (rules, pattern, expected) in [
        (member_rules().to_vec(), None, 0),
        (member_rules().to_vec(), everything(), 29),
        (
            vec![group.clone(), allow(Describe, Resource::Topic(TOPIC))],
            None,
            29,
        ),
        (
            vec![group.clone(), allow(Describe, Resource::Topic("*"))],
            everything(),
            29,
        ),
        (vec![group], None, 29),
        (vec![topic], None, 30),
    ] {
        rig.set_rules(member_rules()).await;
        let joined = kafka.call(1, &consumer_join(GROUP, TOPIC)).await;
        assert_eq!(joined.error_code, 0, "{joined:?}");
        rig.set_rules(rules).await;
        let heartbeat = consumer_join(GROUP, TOPIC)
            .with_member_epoch(joined.member_epoch)
            .with_subscribed_topic_names(None)
            .with_topic_partitions(None)
            .with_subscribed_topic_regex(pattern);
        assert_eq!(kafka.call(1, &heartbeat).await.error_code, expected);
    }
    rig.set_rules(member_rules()).await;
    let at_once = consumer_join(GROUP, TOPIC).with_subscribed_topic_regex(everything());
    assert_eq!(kafka.call(1, &at_once).await.error_code, 29);
}

#[tokio::test]
async fn classic_member_that_loses_its_topic_can_neither_stay_nor_join() {
    let rig = Rig::start().await;
    let mut kafka = rig.kafka().await;
    let subscription = [&[0, 0, 0, 0, 0, 1, 0, TOPIC.len() as u8], TOPIC.as_bytes()].concat();
    let protocol = JoinGroupRequestProtocol::default()
        .with_name(named("range"))
        .with_metadata(subscription.into());
    let join = JoinGroupRequest::default()
        .with_group_id(named("classic"))
        .with_session_timeout_ms(60_000)
        .with_protocol_type(named("consumer"))
        .with_protocols(vec![protocol]);
    let rules = |operation| {
        [
            allow(Read, Resource::Group("classic")),
            allow(operation, Resource::Topic(TOPIC)),
        ]
    };
    rig.set_rules(rules(Read)).await;
    let joined = kafka.call(0, &join).await;
    let heartbeat = HeartbeatRequest::default()
        .with_group_id(named("classic"))
        .with_member_id(joined.member_id)
        .with_generation_id(joined.generation_id);
    assert_eq!(
        (joined.error_code, kafka.call(0, &heartbeat).await.error_code),
        (0, 0)
    );
    rig.set_rules(rules(Describe)).await;
    assert_eq!(kafka.call(0, &heartbeat).await.error_code, 29);
    assert_eq!(kafka.call(0, &join).await.error_code, 29);
}
