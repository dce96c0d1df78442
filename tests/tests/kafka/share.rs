//! Share groups, as far as the judges' clients cannot show them.

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, ApiKey, ApiVersionsRequest, DeleteShareGroupOffsetsRequest, GroupId,
    MetadataRequest, ShareFetchRequest, ShareGroupDescribeRequest, ShareGroupHeartbeatRequest,
    UpdateFeaturesRequest,
};
use tidelog_client::Client;
use tidelog_record::Compression;
use tidelog_tests::cluster::READY;
use tidelog_tests::kafka::{self, KafkaClient};
use tidelog_tests::program::Program;
use tidelog_tests::steps::kafka::{TIMEOUT, batch, serve, store};
use tidelog_tests::{stored, wait};
use tidelog_toolkit::admin::AdminExt as _;

const INVALID_REQUEST: i16 = 42;
const GROUP_ID_NOT_FOUND: i16 = 69;
/// The compact strings of the group `q` and the member `m`, and a session's epoch.
const SESSION: &[u8] = b"\x02q\x02m\0\0\0\x01";

/// Asks an API about a group that does not exist.
pub(super) async fn exercise(client: &mut KafkaClient, key: ApiKey, version: i16) -> Result<()> {
    let group = GroupId("q".into());
    let (code, expected) = match key {
        ApiKey::ShareGroupHeartbeat => {
            let request = ShareGroupHeartbeatRequest::default().with_group_id(group);
            let request = request.with_member_id("m".into()).with_member_epoch(-1);
            (client.call(version, &request).await?.error_code, 0)
        }
        ApiKey::ShareGroupDescribe => {
            let request = ShareGroupDescribeRequest::default().with_group_ids(vec![group]);
            (
                client.call(version, &request).await?.groups[0].error_code,
                GROUP_ID_NOT_FOUND,
            )
        }
        ApiKey::AlterShareGroupOffsets => {
            let request = AlterShareGroupOffsetsRequest::default().with_group_id(group);
            (client.call(version, &request).await?.error_code, 0)
        }
        ApiKey::DeleteShareGroupOffsets => {
            let request = DeleteShareGroupOffsetsRequest::default().with_group_id(group);
            (
                client.call(version, &request).await?.error_code,
                GROUP_ID_NOT_FOUND,
            )
        }
        _ => return exercise_by_hand(client, key, version).await,
    };
    ensure!(code == expected, "{key:?} {version}: {code}");
    Ok(())
}

/// Asks the APIs whose newest versions the kafka-protocol crate cannot write.
async fn exercise_by_hand(client: &mut KafkaClient, key: ApiKey, version: i16) -> Result<()> {
    let flags = |count: usize| vec![0; if version == 2 { count } else { 0 }];
    let not_found = GROUP_ID_NOT_FOUND.to_be_bytes();
    // Each body ends with empty lists and no tagged fields.
    let (body, expected): (_, &[u8]) = match key {
        ApiKey::ShareFetch => ([SESSION, &[0; 20], &flags(2), &[1, 1, 0]].concat(), &not_found),
        ApiKey::ShareAcknowledge => ([SESSION, &flags(1), &[1, 0]].concat(), &not_found),
        // The group is listed without topics and without an error.
        _ => (b"\x02\x02q\0\0\0".to_vec(), b"\x02\x02q\x01\0\0"),
    };
    let header = [
        (key as i16).to_be_bytes(),
        version.to_be_bytes(),
        [0; 2],
        [0; 2],
        [0; 2],
    ]
    .concat();
    let frame = [&header[..], &[0], &body].concat();
    client
        .send_raw(&[&(frame.len() as i32).to_be_bytes()[..], &frame].concat())
        .await?;
    let response = client
        .next()
        .await?
        .with_context(|| format!("{key:?} {version} was not answered"))?;
    // The response's header and its throttle time take nine bytes.
    ensure!(
        response[9..].starts_with(expected),
        "{key:?} {version}: {response:?}"
    );
    Ok(())
}

/// Fetches from partition 0 of `t` for the queue `q`. Returns the first offset, the last offset
/// and the delivery count of each acquired range.
async fn acquire(client: &mut KafkaClient, member: &'static str, epoch: i32) -> Result<Vec<(i64, i64, i16)>> {
    let metadata = client
        .call(12, &MetadataRequest::default().with_topics(None))
        .await?;
    let topic = metadata
        .topics
        .iter()
        .find(|one| one.name == Some(tidelog_tests::steps::kafka::topic("t")));
    let topic = FetchTopic::default()
        .with_topic_id(topic.context("the topic")?.topic_id)
        .with_partitions(vec![FetchPartition::default()]);
    let request = ShareFetchRequest::default()
        .with_group_id(Some(GroupId("q".into())))
        .with_member_id(Some(member.into()))
        .with_share_session_epoch(epoch)
        .with_max_wait_ms(200)
        .with_max_bytes(1 << 20)
        .with_max_records(10)
        .with_topics(vec![topic]);
    let response = client.call(1, &request).await?;
    ensure!(response.error_code == 0, "{response:?}");
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let ranges = partitions.flat_map(|partition| &partition.acquired_records);
    Ok(ranges
        .map(|one| (one.first_offset, one.last_offset, one.delivery_count))
        .collect())
}

/// Fetches in a session until it gets records. `epoch` is that of the session's next request.
async fn await_records(
    client: &mut KafkaClient,
    member: &'static str,
    mut epoch: i32,
) -> Result<Vec<(i64, i64, i16)>> {
    wait::until("records", TIMEOUT, async || {
        epoch += 1;
        let ranges = acquire(client, member, epoch - 1).await?;
        ensure!(!ranges.is_empty(), "nothing was acquired");
        Ok(ranges)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broken_connection_releases_records_before_their_locks_end() -> Result<()> {
    let (cluster, address) = serve(&[]).await?;
    Program::of(&cluster).ok(&["queue", "create", "q", "--topic", "t", "--lock", "1h"])?;
    let mut first = KafkaClient::connect(&address).await?;
    store(&mut first, batch(Compression::None, &[b"a", b"b", b"c"])?).await?;
    assert_eq!(await_records(&mut first, "first", 0).await?, [(0, 2, 1)]);
    let mut second = KafkaClient::connect(&address).await?;
    assert_eq!(acquire(&mut second, "second", 0).await?, []);

    drop(first);
    assert_eq!(await_records(&mut second, "second", 1).await?, [(0, 2, 2)]);
    Ok(())
}

/// Returns the epoch of the finalized features, the level of `share.version` among them, and the
/// error code of a request to set it to 2.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topic_that_is_created_after_its_consumer_is_read_from_its_start() -> Result<()> {
    let (cluster, address) = serve(&[]).await?;
    let tidelog = Program::of(&cluster);
    tidelog.ok(&["topic", "delete", "t", "--now", "--yes"])?;
    let client = &mut KafkaClient::connect(&address).await?;
    let join = ShareGroupHeartbeatRequest::default()
        .with_group_id(GroupId("q".into()))
        .with_member_id("m".into())
        .with_subscribed_topic_names(Some(vec![tidelog_tests::steps::kafka::topic("t")]));
    let mut beat = async || {
        wait::until("a heartbeat", TIMEOUT, async || {
            let response = client.call(1, &join).await?;
            ensure!(response.error_code == 0, "{response:?}");
            Ok(())
        })
        .await
    };
    beat().await?;
    tidelog.ok(&["topic", "create", "t", "-p", "1"])?;
    ensure!(
        tidelog
            .run_with_input(&["produce", "t"], "early\n")?
            .status
            .success()
    );
    beat().await?;
    assert_eq!(await_records(client, "m", 0).await?, [(0, 0, 1)]);
    Ok(())
}

async fn share_version(client: &mut KafkaClient) -> Result<(i64, Option<i16>, i16)> {
    let update = FeatureUpdateKey::default()
        .with_feature("share.version".into())
        .with_max_version_level(2);
    let update = UpdateFeaturesRequest::default().with_feature_updates(vec![update]);
    let code = client.call(2, &update).await?.error_code;
    let request = ApiVersionsRequest::default()
        .with_client_software_name("test".into())
        .with_client_software_version("1".into());
    let response = client.call(3, &request).await?;
    let mut features = response.finalized_features.iter();
    let share = features.find(|feature| feature.name.as_str() == "share.version");
    Ok((
        response.finalized_features_epoch,
        share.map(|feature| feature.max_version_level),
        code,
    ))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn share_version_is_announced_from_feature_level_4() -> Result<()> {
    let (mut cluster, _) = stored::unpack("6babdd0")?;
    for id in 1..=stored::BROKERS {
        cluster.broker(id).serve_kafka()?;
    }
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let mut client = KafkaClient::connect(&kafka::address(cluster.broker(1))?).await?;
    assert_eq!(share_version(&mut client).await?, (0, None, INVALID_REQUEST));

    let admin = Client::builder(cluster.bootstrap()).connect().await?.admin();
    wait::until("the feature", READY, async || {
        admin.tools().update_features().await?;
        let found = share_version(&mut client).await?;
        ensure!(found == (1, Some(2), 0), "{found:?}");
        Ok(())
    })
    .await
}
