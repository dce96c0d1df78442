//! A mirror at sources that answer oddly. Each is a model of brokers with one partition, `orders`.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponsePartition, OffsetFetchResponseTopic,
};
use kafka_protocol::messages::{
    ApiVersionsResponse, DescribeConfigsResponse, FetchRequest, FetchResponse, ListGroupsResponse,
    ListOffsetsRequest, ListOffsetsResponse, MetadataResponse, OffsetFetchResponse, ResponseHeader,
    TopicName,
};
use kafka_protocol::protocol::{
    Decodable as _, Encodable, HeaderVersion, StrBytes, decode_request_header_from_buffer,
};
use parking_lot::Mutex;
use tidelog_record::{BatchBuilder, Compression, NewRecord};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::ports::{self, ReservedPort};
use tidelog_tests::program::{Program, stderr};
use tidelog_tests::steps::mirror::words;
use tidelog_tests::steps::queues::TIMEOUT;
use tidelog_tests::wait;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};
use tokio::task::JoinSet;
use uuid::Uuid;

const NOT_LEADER: i16 = 6;
const DESCRIBE: i32 = 1 << 8;

/// The cluster as one broker sees it.
#[derive(Clone, Default)]
struct View {
    own: i32,
    ports: BTreeMap<i32, u16>,
    leader: i32,
    epoch: i32,
    /// Each has one record.
    batches: Vec<Vec<u8>>,
    /// Like Redpanda, it has no topic ids, and hides the last batch of a compacted topic.
    is_redpanda: bool,
    hides_groups: bool,
    is_throttling: bool,
}

struct Source {
    views: Vec<Arc<Mutex<View>>>,
    ports: Vec<ReservedPort>,
    target: Program,
    _cluster: Cluster,
    _tasks: JoinSet<()>,
}

/// Returns a batch of one record from 1969, with bytes behind its compressed stream.
fn batch(offset: usize, value: &str, padding: &[u8]) -> Result<Vec<u8>> {
    let mut builder = BatchBuilder::new(Compression::Gzip);
    // A record that does not shrink would stay uncompressed.
    let key = value.repeat(200);
    builder.append(NewRecord::new(
        -5000,
        Some(key.as_bytes()),
        Some(value.as_bytes()),
    ))?;
    let mut bytes = [&builder.build(None)?.bytes()[..], padding].concat();
    let (length, crc) = (bytes.len() as u32 - 12, crc32c::crc32c(&bytes[21..]));
    bytes[..8].copy_from_slice(&(offset as u64).to_be_bytes());
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    Ok(bytes)
}

fn orders() -> TopicName {
    TopicName("orders".into())
}

fn encoded<R: Encodable + HeaderVersion>(response: &R, version: i16) -> Result<BytesMut> {
    let mut bytes = BytesMut::new();
    ResponseHeader::default().encode(&mut bytes, R::header_version(version))?;
    response.encode(&mut bytes, version)?;
    Ok(bytes)
}

impl View {
    fn answer(&self, mut request: Bytes) -> Result<BytesMut> {
        let header = decode_request_header_from_buffer(&mut request)?;
        let version = header.request_api_version;
        match header.request_api_key {
            1 => encoded(
                &self.fetch(&FetchRequest::decode(&mut request, version)?),
                version,
            ),
            2 => encoded(
                &self.offset(&ListOffsetsRequest::decode(&mut request, version)?),
                version,
            ),
            3 => encoded(&self.metadata(), version),
            9 => {
                let offset = OffsetFetchResponsePartition::default().with_committed_offset(1);
                let topic = OffsetFetchResponseTopic::default()
                    .with_name(orders())
                    .with_partitions(vec![offset]);
                encoded(&OffsetFetchResponse::default().with_topics(vec![topic]), version)
            }
            16 => encoded(&ListGroupsResponse::default(), version),
            18 => {
                let metadata = if self.is_redpanda { 8 } else { 10 };
                let served = [(1, 13), (2, 5), (3, metadata), (9, 5), (16, 4), (32, 2)];
                let served =
                    served.map(|(key, max)| ApiVersion::default().with_api_key(key).with_max_version(max));
                encoded(
                    &ApiVersionsResponse::default().with_api_keys(served.into()),
                    version,
                )
            }
            32 => encoded(&self.configs(), version),
            key => bail!("the request {key} is not served"),
        }
    }

    const fn code(&self) -> i16 {
        if self.own == self.leader { 0 } else { NOT_LEADER }
    }

    const fn topic_id(&self) -> Uuid {
        Uuid::from_u128(!self.is_redpanda as u128)
    }

    fn metadata(&self) -> MetadataResponse {
        let broker = |(id, port): (&i32, &u16)| {
            let broker = MetadataResponseBroker::default().with_node_id((*id).into());
            broker.with_host("127.0.0.1".into()).with_port((*port).into())
        };
        let partition = MetadataResponsePartition::default().with_leader_id(self.leader.into());
        let topic = MetadataResponseTopic::default()
            .with_name(Some(orders()))
            .with_topic_id(self.topic_id());
        MetadataResponse::default()
            .with_cluster_id(Some(StrBytes::from(if self.is_redpanda {
                "redpanda.1"
            } else {
                "kafka"
            })))
            .with_brokers(self.ports.iter().map(broker).collect())
            .with_topics(vec![
                topic.with_partitions(vec![partition.with_leader_epoch(self.epoch)]),
            ])
            .with_cluster_authorized_operations(if self.hides_groups { 0 } else { DESCRIBE })
    }

    fn configs(&self) -> DescribeConfigsResponse {
        let own = [("cleanup.policy", "compact"), ("delete.retention.ms", "-1")].into_iter();
        let config = |(name, value): (&'static str, &'static str)| {
            DescribeConfigsResourceResult::default()
                .with_name(name.into())
                .with_value(Some(value.into()))
        };
        let configs = own.filter(|_| self.is_redpanda).map(config).collect();
        let result = DescribeConfigsResult::default().with_resource_name("orders".into());
        DescribeConfigsResponse::default().with_results(vec![result.with_configs(configs)])
    }

    fn offset(&self, request: &ListOffsetsRequest) -> ListOffsetsResponse {
        let is_start = request.topics[0].partitions[0].timestamp == -2;
        let partition = ListOffsetsPartitionResponse::default()
            .with_error_code(self.code())
            .with_offset(if is_start { 0 } else { self.batches.len() as i64 });
        let topic = ListOffsetsTopicResponse::default().with_name(orders());
        ListOffsetsResponse::default().with_topics(vec![topic.with_partitions(vec![partition])])
    }

    fn fetch(&self, request: &FetchRequest) -> FetchResponse {
        if self.is_throttling {
            return FetchResponse::default().with_throttle_time_ms(300);
        }
        let (from, end) = (
            request.topics[0].partitions[0].fetch_offset as usize,
            self.batches.len(),
        );
        let shown = self
            .batches
            .get(from..end - usize::from(self.is_redpanda))
            .unwrap_or_default();
        let partition = PartitionData::default()
            .with_error_code(self.code())
            .with_high_watermark(end as i64)
            .with_last_stable_offset(end as i64)
            .with_records(Some(shown.concat().into()));
        let topic = FetchableTopicResponse::default()
            .with_topic(orders())
            .with_topic_id(self.topic_id());
        FetchResponse::default().with_responses(vec![topic.with_partitions(vec![partition])])
    }
}

async fn serve(mut socket: TcpStream, view: Arc<Mutex<View>>) -> Result<()> {
    // A real broker holds an empty fetch back.
    let mut pace = tokio::time::interval(Duration::from_millis(20));
    loop {
        let mut request = vec![0; socket.read_u32().await? as usize];
        socket.read_exact(&mut request).await?;
        pace.tick().await;
        let response = view.lock().answer(request.into())?;
        socket
            .write_all(&[&(response.len() as u32).to_be_bytes(), &response[..]].concat())
            .await?;
    }
}

impl Source {
    /// Broker 1 leads, and has the records a and b.
    async fn start(brokers: i32, mut view: View) -> Result<Self> {
        let ports = (0..brokers)
            .map(|_| ports::reserve())
            .collect::<Result<Vec<_>>>()?;
        view.ports = (1..).zip(ports.iter().map(ReservedPort::get)).collect();
        (view.leader, view.batches) = (1, vec![batch(0, "a", &[])?, batch(1, "b", &[])?]);
        let (mut views, mut tasks) = (Vec::new(), JoinSet::new());
        for (&own, &port) in &view.ports {
            let view = Arc::new(Mutex::new(View { own, ..view.clone() }));
            let listener = TcpListener::bind(("127.0.0.1", port)).await?;
            views.push(Arc::clone(&view));
            tasks.spawn(async move {
                let mut connections = JoinSet::new();
                while let Ok((socket, _)) = listener.accept().await {
                    connections.spawn(serve(socket, Arc::clone(&view)));
                }
            });
        }
        let cluster = Cluster::start(1).await?;
        Ok(Self {
            views,
            ports,
            target: Program::of(&cluster),
            _cluster: cluster,
            _tasks: tasks,
        })
    }

    /// Starts a mirror that is given only broker 1.
    fn mirror(&self, flags: &[&str]) -> Result<Child> {
        let line = format!("mirror run old --from 127.0.0.1:{}", self.ports[0].get());
        let mut command = Command::from(self.target.command(&[&words(&line), flags].concat())?);
        Ok(command.stderr(Stdio::null()).kill_on_drop(true).spawn()?)
    }

    async fn until_status_has(&self, text: &str) -> Result<String> {
        wait::until(text, TIMEOUT, async || {
            let status = self.target.ok(&words("mirror status"))?;
            ensure!(status.contains(text), "{status}");
            Ok(status)
        })
        .await
    }

    /// Promotes, and returns the values that a consumer with these flags gets.
    fn promoted(&self, flags: &str) -> Result<String> {
        self.target.ok(&words("mirror promote old"))?;
        self.target
            .ok(&words(&format!("consume orders --until-end {flags}")))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_with_old_metadata_hides_no_record() -> Result<()> {
    let source = Source::start(2, View::default()).await?;
    let _mirror = source.mirror(&[])?;
    source.until_status_has("complete up to").await?;
    {
        let mut other = source.views[1].lock();
        other.ports.remove(&1);
        (other.leader, other.epoch) = (2, 1);
        other.batches.push(batch(2, "c", &[])?);
    }
    assert_eq!(source.promoted("--from beginning")?, "a\nb\nc\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hidden_groups_must_be_named_before_a_promotion() -> Result<()> {
    let source = Source::start(
        1,
        View {
            hides_groups: true,
            ..View::default()
        },
    )
    .await?;
    let mut mirror = source.mirror(&[])?;
    source.until_status_has("never complete").await?;
    wait::until("a refusal", TIMEOUT, async || {
        let refusal = stderr(&source.target.run(&words("mirror promote old"))?);
        ensure!(
            refusal.contains("nothing was promoted") && refusal.contains("may hide groups"),
            "{refusal}"
        );
        Ok(())
    })
    .await?;
    mirror.kill().await?;
    let _mirror = source.mirror(&["--groups", "billing"])?;
    source.until_status_has("complete up to").await?;
    assert_eq!(source.promoted("--group billing")?, "b\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quota_is_named_and_waited_for() -> Result<()> {
    let source = Source::start(
        1,
        View {
            is_throttling: true,
            ..View::default()
        },
    )
    .await?;
    let _mirror = source.mirror(&[])?;
    let status = source.until_status_has("quota slows").await?;
    ensure!(
        status.contains("never complete") && !status.contains("lost"),
        "{status}"
    );
    source.views[0].lock().is_throttling = false;
    assert_eq!(source.promoted("--from beginning")?, "a\nb\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn source_without_ids_and_with_odd_batches_is_copied() -> Result<()> {
    let source = Source::start(
        1,
        View {
            is_redpanda: true,
            ..View::default()
        },
    )
    .await?;
    let more = [batch(2, "c", b"padding")?, batch(3, "hidden", &[])?];
    source.views[0].lock().batches.extend(more);
    let _mirror = source.mirror(&["--accept-gaps"])?;
    source.until_status_has("complete up to").await?;
    assert_eq!(
        source.promoted("--from beginning -f %T:%v,")?,
        "-5000:a,-5000:b,-5000:c,"
    );
    Ok(())
}
