//! Abusive HTTP/2. Its cost to the broker is bounded, and the sender is disconnected.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use prost::Message as _;
use tidelog_client::Client;
use tidelog_proto::v1;
use tidelog_proto::v1::admin_client::AdminClient;
use tidelog_proto::v1::log_client::LogClient;
use tidelog_tests::cluster::{Broker, Cluster, READY};
use tidelog_tests::http2::{
    CONTINUATION, END_HEADERS, END_STREAM, ENHANCE_YOUR_CALM, Frame, HEADERS, NEWEST, POST_TO_ROOT,
    PROTOCOL_ERROR, RST_STREAM, RawConnection, WINDOW_UPDATE, call, frame, header, kept_header,
};
use tidelog_toolkit::admin::AdminExt as _;
use tokio_stream::StreamExt as _;
use tonic::Code;

use super::{HonestClient, TIMEOUT, TOPIC, peak_memory};

const MIB: usize = 1024 * 1024;
/// Total number of abusive streams, and the maximum per connection.
const STREAMS: usize = 100_000;
const ON_ONE: usize = 10_000;
/// Maximum growth of the broker's memory during any of these attacks, in MiB.
const MORE_MEMORY: u64 = 64;

/// Opens a hundred thousand streams, each followed by the frame from `then`. The broker must end
/// every connection with this GOAWAY text.
async fn abuse(address: &str, then: fn(u32) -> Vec<u8>, text: &str) -> Result<()> {
    let (mut opened, mut connections) = (0, 0);
    while opened < STREAMS {
        let mut stranger = RawConnection::connect(address).await?;
        let streams: Vec<u32> = (1..).step_by(2).take(ON_ONE).collect();
        for some in streams.chunks(100) {
            let open =
                |stream: &u32| [frame(HEADERS, END_HEADERS, *stream, &POST_TO_ROOT), then(*stream)].concat();
            let bytes: Vec<u8> = some.iter().flat_map(open).collect();
            if !stranger.send(&bytes).await {
                break;
            }
            opened += some.len();
        }
        let goaway = stranger.read_goaway(TIMEOUT).await?;
        ensure!(
            goaway.reason == ENHANCE_YOUR_CALM && goaway.text == text,
            "{goaway:?}"
        );
        connections += 1;
    }
    println!("{opened} streams on {connections} connections: {text}");
    Ok(())
}

/// Sends headers split over CONTINUATION frames, and checks that the broker ends the connection
/// with this GOAWAY text.
async fn headers_cost(address: &str, blocks: &[Vec<u8>], text: &str) -> Result<()> {
    let mut stranger = RawConnection::connect(address).await?;
    for (number, block) in blocks.iter().enumerate() {
        let kind = if number == 0 { HEADERS } else { CONTINUATION };
        let flags = if number + 1 == blocks.len() {
            END_HEADERS
        } else {
            0
        };
        if !stranger.send(&frame(kind, flags, 1, block)).await {
            break;
        }
    }
    let goaway = stranger.read_goaway(TIMEOUT).await?;
    ensure!(
        goaway.reason == ENHANCE_YOUR_CALM && goaway.text == text,
        "{goaway:?}"
    );
    Ok(())
}

/// Returns the first frame that the broker sends on a stream.
pub(super) async fn first_frame(stranger: &mut RawConnection, stream: u32) -> Result<Frame> {
    let answered = async {
        loop {
            let frame = stranger.next().await.context("the connection ended")?;
            if frame.stream == stream {
                return Ok(frame);
            }
        }
    };
    tokio::time::timeout(TIMEOUT, answered).await?
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stream_or_header_abuse_disconnects_with_bounded_memory() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let honest = HonestClient::first(&cluster).await?;
    let broker = &cluster.brokers()[0];
    let address = broker.client_address();
    let before = peak_memory(broker)?;

    // CVE-2023-44487: the client resets its streams. CVE-2025-8671: the client overflows a window,
    // which forces the broker to reset.
    let reset = |stream| frame(RST_STREAM, 0, stream, &8_u32.to_be_bytes());
    abuse(&address, reset, "too_many_resets").await?;
    let wrong = |stream| frame(WINDOW_UPDATE, 0, stream, &0x7fff_ffff_u32.to_be_bytes());
    abuse(&address, wrong, "too_many_internal_resets").await?;

    let large = header("x", &"y".repeat(4_000));
    let without_end = [vec![POST_TO_ROOT.to_vec()], vec![large.clone(); 10_000]].concat();
    headers_cost(&address, &without_end, "too_many_continuations").await?;
    // One table entry, referenced ten thousand times: 40 MB of headers in 14 KB.
    let kept = kept_header("x", &"y".repeat(4_000));
    let bomb = [&POST_TO_ROOT[..], &kept, &[NEWEST; 10_000]].concat();
    headers_cost(&address, &[bomb], "header_list_way_too_large").await?;

    // Slightly oversized headers fail only the request.
    let mut wordy = RawConnection::connect(&address).await?;
    let block = [&POST_TO_ROOT[..], &large.repeat(5)].concat();
    wordy.send(&frame(HEADERS, 0, 1, &block[..12_000])).await;
    wordy
        .send(&frame(CONTINUATION, END_HEADERS, 1, &block[12_000..]))
        .await;
    let refused = first_frame(&mut wordy, 1).await?;
    ensure!(
        refused.kind == HEADERS && refused.flags & END_STREAM != 0,
        "{refused:?}"
    );
    // A path without a leading slash is invalid.
    let block = [&POST_TO_ROOT[..2], &header(":path", "tidelog.v1.Log/Fetch")].concat();
    wordy.send(&frame(HEADERS, END_HEADERS, 3, &block)).await;
    let refused = first_frame(&mut wordy, 3).await?;
    ensure!(
        refused.kind == RST_STREAM && refused.number() == PROTOCOL_ERROR,
        "{refused:?}"
    );

    let more = peak_memory(broker)? - before;
    println!("{more} MiB more were held");
    ensure!(more < MORE_MEMORY, "{more} MiB more were held");
    honest.finish().await
}

/// Clients are not authenticated, so any client may send messages of the maximum size. The bound is
/// on the announced size of all incomplete messages.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn endless_requests_close_senders_connection() -> Result<()> {
    const PIECE_BYTES: usize = 16 * 1024;
    let mut cluster = Cluster::prepare(1, false, &[])?;
    // With this budget, incomplete messages may total four times the maximum message size.
    cluster
        .broker(1)
        .set_env("TIDELOG__BROKER__MEMORY_BUDGET", "64MiB");
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let honest = HonestClient::first(&cluster).await?;
    let broker = &cluster.brokers()[0];
    let before = peak_memory(broker)?;

    let mut stranger = RawConnection::connect(&broker.client_address()).await?;
    // Each stream announces 60 MiB and sends the 7 MiB that its window allows: 7 GiB on 1,024
    // streams.
    let head = [&[0][..], &(60 * MIB as u32).to_be_bytes()].concat();
    let piece = vec![0; PIECE_BYTES];
    let (mut sent, mut cut) = (0, false);
    'streams: for stream in (1..).step_by(2).take(1_024) {
        let open = frame(HEADERS, END_HEADERS, stream, &call("/tidelog.v1.Log/Produce"));
        stranger.send(&open).await;
        for data in std::iter::once(&head).chain([&piece; 7 * MIB / PIECE_BYTES]) {
            cut = !stranger.send_data(stream, data).await;
            if cut {
                break 'streams;
            }
            sent += data.len();
        }
    }
    ensure!(cut, "{sent} bytes were taken");
    // The fifth announcement exceeds the limit. The connection's window may be sent beyond it.
    ensure!(sent > 28 * MIB && sent < 60 * MIB, "cut after {sent} bytes");
    let more = peak_memory(broker)? - before;
    println!("{more} MiB more were held");
    ensure!(more < 400, "{more} MiB more were held");
    honest.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compressed_message_is_refused() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let address = format!("http://{}", cluster.brokers()[0].client_address());
    let mut request = tonic::Request::new(v1::DescribeClusterRequest {});
    request.metadata_mut().insert("grpc-encoding", "gzip".parse()?);
    let described = AdminClient::connect(address)
        .await?
        .describe_cluster(request)
        .await;
    ensure!(described.unwrap_err().code() == Code::Unimplemented);
    Ok(())
}

fn one_record(correlation_id: u64) -> v1::ProduceRequest {
    let records = v1::PlainRecords {
        records: vec![v1::Record::default()],
        producer: None,
    };
    let partition = v1::PartitionProduce {
        topic: TOPIC.to_owned(),
        data: Some(v1::partition_produce::Data::Records(records)),
        ..Default::default()
    };
    v1::ProduceRequest {
        correlation_id,
        partitions: vec![partition],
        ..Default::default()
    }
}

/// Returns the cost of the acknowledgement frames to a client that has not read them yet. Client
/// libraries (h2 0.4.16 to 0.4.18) charge each frame the bytes by which it falls short of 256, and
/// end the connection at 25,600.
async fn cost_of_acknowledgements(broker: &Broker, count: u64) -> Result<usize> {
    let mut client = RawConnection::connect(&broker.client_address()).await?;
    let open = frame(HEADERS, END_HEADERS, 1, &call("/tidelog.v1.Log/ProduceStream"));
    client.send(&open).await;
    for number in 0..count {
        let message = one_record(number).encode_to_vec();
        let head = [&[0][..], &u32::try_from(message.len())?.to_be_bytes()].concat();
        ensure!(
            client.send_data(1, &[head, message].concat()).await,
            "cut at {number}"
        );
    }
    let (mut cost, mut frames, mut acknowledged) = (0, 0, Vec::new());
    while v1_messages(&acknowledged) < count as usize {
        let frame = tokio::time::timeout(TIMEOUT, client.next()).await?;
        let frame = frame.context("the connection ended")?;
        if frame.kind == 0 && frame.stream == 1 {
            cost += 256_usize.saturating_sub(frame.payload.len());
            frames += 1;
            acknowledged.extend(frame.payload);
        }
    }
    println!("{count} acknowledgements in {frames} frames cost {cost}");
    Ok(cost)
}

/// Returns the number of complete gRPC messages in `bytes`.
fn v1_messages(mut bytes: &[u8]) -> usize {
    let mut count = 0;
    while let Some((head, rest)) = bytes.split_first_chunk::<5>() {
        let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
        let Some(rest) = rest.get(length..) else { break };
        (bytes, count) = (rest, count + 1);
    }
    count
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_small_legitimate_messages_keep_connection_open() -> Result<()> {
    const REQUESTS: u64 = 40_000;
    let cluster = Cluster::start(1).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    client
        .admin()
        .create_topic(tidelog_client::NewTopic::new(TOPIC))
        .await?;
    let broker = &cluster.brokers()[0];
    let cost = cost_of_acknowledgements(broker, 1_000).await?;
    ensure!(cost <= 25_600, "{cost}");

    // Send far more requests than the broker processes concurrently on one stream, without reading
    // any response.
    let mut log = LogClient::connect(format!("http://{}", broker.client_address())).await?;
    let requests = tokio_stream::iter((0..REQUESTS).map(one_record));
    let answers = log.produce_stream(requests).await?.into_inner();
    let answered = answers.take_while(Result::is_ok).fold(0, |count, _| count + 1);
    let answered: u64 = tokio::time::timeout(2 * TIMEOUT, answered).await?;
    ensure!(answered == REQUESTS, "{answered} were answered");

    // Each of these streams ends with an empty frame.
    for _ in 0..200 {
        let request = tokio_stream::iter([one_record(1)]);
        let mut answers = log.produce_stream(request).await?.into_inner();
        ensure!(answers.message().await?.is_some());
        ensure!(answers.message().await?.is_none());
    }
    tokio::time::timeout(Duration::from_secs(5), client.admin().tools().describe_cluster()).await??;
    Ok(())
}
