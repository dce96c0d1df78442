//! Classic groups, request by request.

use anyhow::{Result, bail, ensure};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ApiKey, DeleteGroupsRequest, DescribeGroupsRequest, HeartbeatRequest, JoinGroupRequest,
    LeaveGroupRequest, ListGroupsRequest, OffsetDeleteRequest, SyncGroupRequest,
};
use kafka_protocol::protocol::StrBytes;
use tidelog_tests::kafka::KafkaClient;
use tidelog_tests::steps::kafka::{TIMEOUT, serve};
use tidelog_tests::wait;

use super::offsets::group_id;
use super::order::long_poll;

const UNKNOWN_MEMBER: i16 = 25;
const MEMBER_ID_REQUIRED: i16 = 79;

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn join(group: &str, member: &str) -> JoinGroupRequest {
    let protocol = JoinGroupRequestProtocol::default()
        .with_name(text("range"))
        .with_metadata(b"wishes".as_slice().into());
    JoinGroupRequest::default()
        .with_group_id(group_id(group))
        .with_member_id(text(member))
        .with_session_timeout_ms(10_000)
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![protocol])
}

fn leave(group: &str, version: i16, member: &str) -> LeaveGroupRequest {
    let leave = LeaveGroupRequest::default().with_group_id(group_id(group));
    match version {
        ..3 => leave.with_member_id(text(member)),
        _ => leave.with_members(vec![MemberIdentity::default().with_member_id(text(member))]),
    }
}

/// Exercises an API as a member that the group does not know.
pub(crate) async fn exercise(client: &mut KafkaClient, key: ApiKey, version: i16) -> Result<()> {
    let (group, member) = (group_id("classic"), text("nobody"));
    let code = match key {
        ApiKey::JoinGroup => client.call(version, &join("classic", "nobody")).await?.error_code,
        ApiKey::SyncGroup => {
            let request = SyncGroupRequest::default()
                .with_group_id(group)
                .with_member_id(member);
            client.call(version, &request).await?.error_code
        }
        ApiKey::Heartbeat => {
            let request = HeartbeatRequest::default()
                .with_group_id(group)
                .with_member_id(member);
            client.call(version, &request).await?.error_code
        }
        ApiKey::LeaveGroup => {
            let answer = client.call(version, &leave("classic", version, "nobody")).await?;
            answer
                .members
                .first()
                .map_or(answer.error_code, |member| member.error_code)
        }
        other => bail!("{other:?} is asked elsewhere"),
    };
    ensure!(code == UNKNOWN_MEMBER, "{key:?} {version}: {code}");
    Ok(())
}

pub(crate) async fn administer(client: &mut KafkaClient, key: ApiKey, version: i16) -> Result<()> {
    let missing = vec![group_id("missing")];
    match key {
        ApiKey::ListGroups => {
            let answer = client.call(version, &ListGroupsRequest::default()).await?;
            ensure!(answer.error_code == 0, "{answer:?}");
        }
        ApiKey::DescribeGroups => {
            let request = DescribeGroupsRequest::default().with_groups(missing);
            let answer = client.call(version, &request).await?;
            let actual = (&*answer.groups[0].group_state, answer.groups[0].error_code);
            ensure!(actual == ("Dead", if version < 6 { 0 } else { 69 }), "{answer:?}");
        }
        ApiKey::OffsetDelete => {
            let request = OffsetDeleteRequest::default().with_group_id(group_id("missing"));
            let answer = client.call(version, &request).await?;
            ensure!(answer.error_code == 69, "{answer:?}");
        }
        _ => {
            let request = DeleteGroupsRequest::default().with_groups_names(missing);
            let answer = client.call(version, &request).await?;
            ensure!(answer.results[0].error_code == 69, "{answer:?}");
        }
    }
    Ok(())
}

/// Java's consumer lists its topics once for each of two protocols. Here there are 3,000 names of
/// 48 characters.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_may_subscribe_to_thousands_of_topics() -> Result<()> {
    let (_cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    let protocols = ["range", "cooperative-sticky"].map(|name| {
        JoinGroupRequestProtocol::default()
            .with_name(text(name))
            .with_metadata(vec![b'a'; 3_000 * 50].into())
    });
    let join = |member: &str| join("g", member).with_protocols(protocols.to_vec());
    let member = wait::until("a coordinator", TIMEOUT, async || {
        let named = client.call(9, &join("")).await?;
        ensure!(named.error_code == MEMBER_ID_REQUIRED, "{named:?}");
        Ok(named.member_id)
    })
    .await?;
    let joined = client.call(9, &join(&member)).await?;
    ensure!(joined.error_code == 0, "{}", joined.error_code);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_joins_gets_assignment_and_leaves() -> Result<()> {
    let (_cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    let named = client.call(9, &join("g", "")).await?;
    ensure!(
        named.error_code == MEMBER_ID_REQUIRED && !named.member_id.is_empty(),
        "{named:?}"
    );
    let member = named.member_id.to_string();
    ensure!(member.starts_with("test-"), "{member}");
    let joined = client.call(9, &join("g", &member)).await?;
    ensure!((joined.error_code, joined.generation_id) == (0, 1), "{joined:?}");
    ensure!(
        joined.leader == joined.member_id && &*joined.members[0].metadata == b"wishes",
        "{joined:?}"
    );
    let assignment = SyncGroupRequestAssignment::default()
        .with_member_id(text(&member))
        .with_assignment(b"everything".as_slice().into());
    let sync = SyncGroupRequest::default()
        .with_group_id(group_id("g"))
        .with_generation_id(1)
        .with_member_id(text(&member))
        .with_protocol_name(Some(text("range")))
        .with_assignments(vec![assignment]);
    let synced = client.call(5, &sync).await?;
    ensure!(
        (synced.error_code, &*synced.assignment) == (0, &b"everything"[..]),
        "{synced:?}"
    );
    let request = DescribeGroupsRequest::default().with_groups(vec![group_id("g")]);
    let described = client.call(5, &request).await?;
    let (group, actual) = (&described.groups[0], &described.groups[0].members[0]);
    ensure!(
        (&*group.group_state, &*group.protocol_data) == ("Stable", "range"),
        "{group:?}"
    );
    ensure!(
        &*actual.client_id == "test" && &*actual.member_assignment == b"everything",
        "{actual:?}"
    );
    let left = client.call(4, &leave("g", 4, &member)).await?;
    ensure!(left.members[0].error_code == 0, "{left:?}");
    let gone = client.call(5, &sync).await?;
    ensure!(gone.error_code == UNKNOWN_MEMBER, "{gone:?}");
    Ok(())
}

/// Java's consumer sends LeaveGroup and closes the connection, even if requests are still pending.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leave_takes_effect_despite_immediate_close() -> Result<()> {
    const SESSION_MS: i32 = 60_000;
    let (_cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    let named = client.call(9, &join("g", "")).await?;
    let member = named.member_id.to_string();
    let joins = join("g", &member).with_session_timeout_ms(SESSION_MS);
    let joined = client.call(9, &joins).await?;
    ensure!(joined.error_code == 0, "{joined:?}");
    client.send(12, &long_poll(0)).await?;
    client.send(4, &leave("g", 4, &member)).await?;
    drop(client);

    let mut other = KafkaClient::connect(&address).await?;
    let request = DescribeGroupsRequest::default().with_groups(vec![group_id("g")]);
    wait::until("the group is empty", TIMEOUT, async || {
        let described = other.call(5, &request).await?;
        let state = &*described.groups[0].group_state;
        ensure!(state == "Empty" || state == "Dead", "{described:?}");
        Ok(())
    })
    .await
}
