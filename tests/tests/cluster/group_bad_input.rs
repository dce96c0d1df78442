//! Mistakes by group members and operators. Each gets its own typed error, loses nothing, and does
//! not affect other groups.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tidelog_client::{Client, ErrorCode, NewTopic, OffsetReset, Record};
use tidelog_proto::v1;
use tidelog_proto::v1::groups_client::GroupsClient;
use tidelog_proto::v1::session_event::Event;
use tidelog_proto::v1::session_request::Request;
use tidelog_tests::cluster::Cluster;
use tidelog_tests::program::{self, Program};
use tidelog_tests::wait;
use tidelog_toolkit::admin::{AdminExt as _, each_partition};
use tidelog_types::coordinator_partition;
use tidelog_types::printable::is_printable;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Channel;

const TOPIC: &str = "orders";
const PARTITIONS: u32 = 3;
/// Timeout for each step.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Number of times that a member joins and dies.
const DEATHS: usize = 200;
/// Kafka's limit for a commit's metadata, in bytes.
const MAX_METADATA: usize = 4096;

/// A member that speaks the protocol directly, so that it can send requests that the library would
/// not.
struct RawMember {
    sender: mpsc::Sender<v1::SessionRequest>,
    events: Streaming<v1::SessionEvent>,
}

struct Bench {
    cluster: Cluster,
    client: Client,
    groups: GroupsClient<Channel>,
}

impl Bench {
    /// Starts one broker, which coordinates every group.
    async fn start() -> Result<Self> {
        let mut cluster = Cluster::prepare(1, false, &[])?;
        // These members send no heartbeats, however long a busy machine takes.
        cluster
            .broker(1)
            .set_env("TIDELOG__GROUPS__SESSION_MS", "3600000");
        let cluster = cluster.started().await?;
        let client = Client::builder(cluster.bootstrap()).connect().await?;
        client
            .admin()
            .create_topic(NewTopic::new(TOPIC).partitions(PARTITIONS))
            .await?;
        let groups =
            GroupsClient::connect(format!("http://{}", cluster.brokers()[0].client_address())).await?;
        Ok(Self {
            cluster,
            client,
            groups,
        })
    }

    async fn join(&self, group: &str, subscription: v1::Subscribe) -> Result<RawMember> {
        let join = v1::Join {
            group_id: group.to_owned(),
            subscription: Some(subscription),
            uses_lease: true,
            ..v1::Join::default()
        };
        self.join_as(join).await
    }

    async fn join_as(&self, join: v1::Join) -> Result<RawMember> {
        let (sender, receiver) = mpsc::channel(16);
        let join = v1::SessionRequest {
            request: Some(Request::Join(join)),
        };
        sender.send(join).await?;
        let events = self
            .groups
            .clone()
            .session(ReceiverStream::new(receiver))
            .await?
            .into_inner();
        Ok(RawMember { sender, events })
    }

    async fn commit(
        &self,
        member: &v1::Joined,
        group: &str,
        offsets: Vec<v1::OffsetToCommit>,
    ) -> Result<v1::CommitResponse> {
        let request = v1::CommitRequest {
            group_id: group.to_owned(),
            member_id: member.member_id.clone(),
            member_epoch: member.member_epoch,
            offsets,
        };
        Ok(self.groups.clone().commit(request).await?.into_inner())
    }
}

impl RawMember {
    async fn next(&mut self) -> Result<Event> {
        let event = tokio::time::timeout(TIMEOUT, self.events.message()).await??;
        event.and_then(|event| event.event).context("the stream ended")
    }

    async fn joined(&mut self) -> Result<v1::Joined> {
        match self.next().await? {
            Event::Joined(joined) => Ok(joined),
            other => bail!("not taken in: {other:?}"),
        }
    }

    async fn assigned(&mut self) -> Result<v1::Assignment> {
        loop {
            if let Event::Assignment(assignment) = self.next().await? {
                return Ok(assignment);
            }
        }
    }

    /// Reads all events until the stream ends.
    async fn listen(mut self) {
        while let Ok(Some(_)) = self.events.message().await {}
    }

    async fn refused(&mut self) -> Result<v1::Error> {
        match self.next().await? {
            Event::Ended(error) => Ok(error),
            other => bail!("not refused: {other:?}"),
        }
    }
}

fn topics(names: &[&str]) -> v1::Subscribe {
    v1::Subscribe {
        topics: names.iter().map(ToString::to_string).collect(),
        ..v1::Subscribe::default()
    }
}

fn offset(partition: u32, offset: u64, metadata: usize) -> v1::OffsetToCommit {
    v1::OffsetToCommit {
        topic: TOPIC.to_owned(),
        partition,
        offset,
        leader_epoch: None,
        metadata: "m".repeat(metadata),
        topic_id: None,
        ..Default::default()
    }
}

fn check(error: &v1::Error, code: ErrorCode, fragment: &str) -> Result<()> {
    ensure!(
        error.code == code.number() && error.message.contains(fragment),
        "{error:?} instead of {code} with {fragment:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_subscription_is_refused() -> Result<()> {
    let bench = Bench::start().await?;
    let refused = async |subscription| bench.join("g", subscription).await?.refused().await;
    let regex = |regex: &str| v1::Subscribe {
        topic_regex: Some(regex.to_owned()),
        ..v1::Subscribe::default()
    };
    check(
        &refused(regex("orders(")).await?,
        ErrorCode::InvalidRegularExpression,
        "orders(",
    )?;
    check(
        &refused(regex(&"a".repeat(5000))).await?,
        ErrorCode::InvalidRegularExpression,
        "1024",
    )?;
    let sticky = v1::Subscribe {
        assignor: "sticky".to_owned(),
        ..topics(&[TOPIC])
    };
    check(&refused(sticky).await?, ErrorCode::UnsupportedAssignor, "uniform")?;
    check(&refused(topics(&[])).await?, ErrorCode::InvalidRequest, "topic")?;
    check(
        &refused(topics(&["no/such"])).await?,
        ErrorCode::InvalidTopicException,
        "no/such",
    )?;
    let unknown = bench
        .client
        .admin()
        .tools()
        .describe_group("g")
        .await
        .unwrap_err();
    assert_eq!(
        unknown.code(),
        Some(ErrorCode::GroupIdNotFound),
        "no refusal made a group"
    );

    // The library reports it immediately, with its own error.
    let bad = bench
        .client
        .group("g")
        .topic_regex("orders(")
        .build()
        .await
        .unwrap_err();
    assert_eq!(bad.code(), Some(ErrorCode::InvalidRegularExpression), "{bad}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_topic_is_reported_and_awaited() -> Result<()> {
    let bench = Bench::start().await?;
    let mut member = bench.join("early", topics(&["later"])).await?;
    member.joined().await?;
    let first = member.assigned().await?;
    assert_eq!(
        (first.unknown_topics, first.partitions.len()),
        (vec!["later".to_owned()], 0)
    );
    bench
        .client
        .admin()
        .create_topic(NewTopic::new("later").partitions(2))
        .await?;
    let second = member.assigned().await?;
    assert_eq!(
        (second.unknown_topics.len(), second.partitions[0].partitions.len()),
        (0, 2)
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_invalid_commit_gets_its_own_error() -> Result<()> {
    let bench = Bench::start().await?;
    let mut first = bench.join("g", topics(&[TOPIC])).await?;
    let joined = first.joined().await?;
    first.assigned().await?;
    let answer = bench
        .commit(
            &joined,
            "g",
            vec![
                offset(0, 7, 10),
                offset(1, 1, MAX_METADATA + 1),
                offset(99, 1, 0),
                offset(2, u64::MAX, 0),
            ],
        )
        .await?;
    ensure!(answer.error.is_none(), "{answer:?}");
    let codes: BTreeSet<(u32, i32)> = answer
        .failures
        .iter()
        .map(|failure| {
            (
                failure.partition,
                failure.error.as_ref().map_or(0, |error| error.code),
            )
        })
        .collect();
    let expected = [
        (1, ErrorCode::OffsetMetadataTooLarge.number()),
        (2, ErrorCode::InvalidRequest.number()),
        (99, ErrorCode::UnknownTopicOrPartition.number()),
    ];
    assert_eq!(codes, BTreeSet::from(expected));
    let committed = bench.client.admin().group_offsets("g").await?;
    assert_eq!(committed.len(), 1);
    assert_eq!((committed[0].offset, committed[0].metadata.len()), (7, 10));

    // Three cases: a non-member while the group has members, an unknown member, and an unknown
    // group.
    let nobody = bench
        .commit(&v1::Joined::default(), "g", vec![offset(0, 9, 0)])
        .await?;
    check(
        &nobody.error.context("taken")?,
        ErrorCode::UnknownMemberId,
        "only members may commit",
    )?;
    let stranger = v1::Joined {
        member_id: "stranger".to_owned(),
        member_epoch: 1,
        ..v1::Joined::default()
    };
    for group in ["g", "no-such-group"] {
        let answer = bench.commit(&stranger, group, vec![offset(0, 9, 0)]).await?;
        check(
            &answer.error.context("taken")?,
            ErrorCode::UnknownMemberId,
            "stranger",
        )?;
    }
    let admin = bench.client.admin();
    let in_use = admin.delete_group("g").await.unwrap_err();
    assert_eq!(in_use.code(), Some(ErrorCode::NonEmptyGroup), "{in_use}");
    let unknown = admin.delete_group("no-such-group").await.unwrap_err();
    assert_eq!(unknown.code(), Some(ErrorCode::GroupIdNotFound), "{unknown}");
    assert_eq!(admin.group_offsets("g").await?[0].offset, 7, "nothing moved it");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commit_beyond_end_is_out_of_range_later() -> Result<()> {
    let bench = Bench::start().await?;
    let producer = bench.client.producer().build().await?;
    producer
        .send(Record::to(TOPIC).partition(0).value("only one"))
        .await?;
    let partitions = bench.client.partitions(TOPIC).await?;
    let beyond = [(partitions[0].clone(), 1_000)];
    bench
        .client
        .admin()
        .tools()
        .commit_group_offsets("ahead", beyond)
        .await?;

    let strict = bench
        .client
        .group("ahead")
        .topics([TOPIC])
        .auto_offset_reset(OffsetReset::None);
    let mut consumer = strict.build().await?;
    let error = tokio::time::timeout(TIMEOUT, consumer.recv()).await?.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::OffsetOutOfRange), "{error}");
    consumer.close(TIMEOUT).await?;
    let lenient = bench
        .client
        .group("ahead")
        .topics([TOPIC])
        .auto_offset_reset(OffsetReset::Earliest);
    let mut consumer = lenient.build().await?;
    let record = tokio::time::timeout(TIMEOUT, consumer.recv()).await??;
    assert_eq!(record.value.as_deref(), Some(&b"only one"[..]));
    Ok(())
}

/// Returns a group in the same offsets partition as `group`, so that the same coordinator task
/// serves both.
fn group_in_same_partition(group: &str) -> Result<String> {
    let partition = |group: &str| Ok::<_, anyhow::Error>(coordinator_partition(&group.parse()?));
    let wanted = partition(group)?;
    for number in 0..1_000 {
        let name = format!("steady-{number}");
        if partition(&name)? == wanted {
            return Ok(name);
        }
    }
    bail!("no name in a thousand falls into partition {wanted}")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn crash_looping_member_does_not_block_others() -> Result<()> {
    let bench = Bench::start().await?;
    let steady_group = group_in_same_partition("churned")?;
    let mut steady = bench.join(&steady_group, topics(&[TOPIC])).await?;
    let joined = steady.joined().await?;
    steady.assigned().await?;
    let mut resident = bench.join("churned", topics(&[TOPIC])).await?;
    resident.joined().await?;
    for number in 0..DEATHS {
        let mut passing = bench.join("churned", topics(&[TOPIC])).await?;
        passing.joined().await?;
        drop(passing);
        let answer = bench
            .commit(&joined, &steady_group, vec![offset(0, number as u64, 0)])
            .await?;
        ensure!(answer.error.is_none() && answer.failures.is_empty(), "{answer:?}");
    }
    let has_members = async |count: usize| {
        let described = bench.client.admin().tools().describe_group("churned").await?;
        ensure!(described.members.len() == count, "{}", described.members.len());
        Ok(())
    };
    wait::until("the dead to be removed", TIMEOUT, async || has_members(1).await).await?;
    let leave = v1::SessionRequest {
        request: Some(Request::Leave(v1::Leave::default())),
    };
    resident.sender.send(leave).await?;
    wait::until("the resident's farewell", TIMEOUT, async || has_members(0).await).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_refuses_member_beyond_one_thousand() -> Result<()> {
    const MAX_MEMBERS: usize = 1_000;
    let bench = Bench::start().await?;
    let mut members = JoinSet::new();
    for _ in 0..MAX_MEMBERS {
        let mut member = bench.join("crowd", topics(&[TOPIC])).await?;
        member.joined().await?;
        // Each member keeps receiving events until the end of the test.
        members.spawn(member.listen());
    }
    let refused = bench.join("crowd", topics(&[TOPIC])).await?.refused().await?;
    check(&refused, ErrorCode::GroupMaxSizeReached, "1000 members")?;
    let mut other = bench.join("quiet", topics(&[TOPIC])).await?;
    other.joined().await?;
    let assigned = other.assigned().await?;
    assert_eq!(assigned.partitions[0].partitions.len(), PARTITIONS as usize);
    let described = bench.client.admin().tools().describe_group("crowd").await?;
    let owned: usize = described
        .members
        .iter()
        .map(|member| each_partition(&member.assigned).count())
        .sum();
    assert_eq!(
        (described.members.len(), owned),
        (MAX_MEMBERS, PARTITIONS as usize)
    );
    Ok(())
}

/// A line break, an escape sequence that clears the screen, and a right-to-left override.
const FORGED: [&str; 3] = ["quiet\nbilling  stable", "\u{1b}[2J", "abc\u{202e}fed"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn control_characters_in_ids_are_refused_or_escaped() -> Result<()> {
    let bench = Bench::start().await?;
    let refused = async |join: v1::Join| -> Result<()> {
        let error = bench.join_as(join).await?.refused().await?;
        check(&error, ErrorCode::InvalidRequest, "control characters")?;
        ensure!(error.message.chars().all(is_printable), "{error:?}");
        Ok(())
    };
    let join = |group: &str| v1::Join {
        group_id: group.to_owned(),
        subscription: Some(topics(&[TOPIC])),
        ..v1::Join::default()
    };
    for id in FORGED {
        refused(join(id)).await?;
        refused(v1::Join {
            member_id: id.to_owned(),
            ..join("g")
        })
        .await?;
        refused(v1::Join {
            instance_id: Some(id.to_owned()),
            ..join("g")
        })
        .await?;
        let answer = bench
            .commit(&v1::Joined::default(), id, vec![offset(0, 1, 0)])
            .await?;
        let error = answer.error.context("the commit made a group")?;
        check(&error, ErrorCode::InvalidRequest, "control characters")?;
    }
    ensure!(bench.client.admin().list_groups().await?.groups.is_empty());

    // A client id is only informational, and may be anything.
    let mut members = Vec::new();
    for name in FORGED {
        let mut member = bench
            .join_as(v1::Join {
                client_id: name.to_owned(),
                ..join("g")
            })
            .await?;
        member.joined().await?;
        members.push(member);
    }
    let program = Program::of(&bench.cluster);
    let told = program.ok(&["group", "describe", "g", "-o", "wide"])?;
    for shown in ["quiet\\nbilling", "\\u{1b}[2J", "abc\\u{202e}fed"] {
        ensure!(told.contains(shown), "{shown:?} is not in {told:?}");
    }
    ensure!(told.chars().all(|c| c == '\n' || is_printable(c)), "{told:?}");
    let unknown = program.run(&["group", "describe", FORGED[0]])?;
    program::refused(&unknown, 4, &["quiet\\nbilling"])
}
