//! Quotas, TLS and log lines at the SQS listener.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::json;
use tidelog_cluster::security::{Edit, Operation, Rate, Resource, User};
use tidelog_tls::ClientCerts;
use tokio::net::{TcpSocket, TcpStream};

use super::rig::{ADMIN, Rig, USER, allow, user};
use super::sqs_client::{Sqs, url};

const QUEUE: &str = "jobs";
/// A quota in bytes per second.
const RATE: usize = 1_000;

/// Returns a broker with a queue, its super user, and a user that has all rights on the queue.
async fn start() -> (Arc<Rig>, Sqs, Sqs) {
    let rig = Rig::start().await;
    let (admin, user) = (Sqs::of(&rig, ADMIN).await, Sqs::of(&rig, USER).await);
    admin.ok("CreateQueue", json!({"QueueName": QUEUE})).await;
    let resources = [Resource::Topic(QUEUE), Resource::Group(QUEUE)];
    rig.set_rules(resources.map(|resource| allow(Operation::All, resource)))
        .await;
    (rig, admin, user)
}

async fn limit(rig: &Rig, rate: Rate) {
    rig.edit(vec![Edit::SetRate(Some(user()), rate, Some(RATE as u64))])
        .await;
}

/// Returns a body that uses up the quota of so many seconds.
fn worth(seconds: usize) -> String {
    "m".repeat(seconds * RATE)
}

#[tokio::test]
async fn send_over_quota_waits_for_the_debt() {
    let (rig, _, user) = start().await;
    limit(&rig, Rate::Produce).await;
    let began = Instant::now();
    user.send(QUEUE, &worth(3)).await;
    user.send(QUEUE, "m").await;
    // A slow machine can only lengthen this time.
    assert!(began.elapsed() >= Duration::from_secs(2));
}

#[tokio::test]
async fn long_poll_over_quota_delivers_once_the_debt_is_paid() {
    let (rig, admin, user) = start().await;
    limit(&rig, Rate::Fetch).await;
    admin.send(QUEUE, &worth(3)).await;
    admin.send(QUEUE, "next").await;
    let began = Instant::now();
    user.receive(QUEUE).await;
    assert_eq!(user.receive(QUEUE).await["Body"], "next");
    assert!(began.elapsed() >= Duration::from_secs(2));
}

#[tokio::test]
async fn poll_over_quota_is_throttled_and_locks_nothing() {
    let (rig, admin, user) = start().await;
    limit(&rig, Rate::Fetch).await;
    admin.send(QUEUE, &worth(60)).await;
    admin.send(QUEUE, "next").await;
    user.receive(QUEUE).await;
    for seconds in [0, 1] {
        let poll = json!({"QueueUrl": url(QUEUE), "WaitTimeSeconds": seconds});
        let (status, body) = user.call("ReceiveMessage", &poll).await;
        assert!(
            status == 403 && body.contains("RequestThrottled"),
            "{status} {body}"
        );
    }
    let next = admin.receive(QUEUE).await;
    assert_eq!(next["Attributes"]["ApproximateReceiveCount"], "1");
}

#[tokio::test]
async fn delete_overtakes_a_send_and_a_poll_that_wait_for_quotas() {
    let (rig, _, user) = start().await;
    limit(&rig, Rate::Produce).await;
    limit(&rig, Rate::Fetch).await;
    user.send(QUEUE, &worth(60)).await;
    let receipt = user.receive(QUEUE).await["ReceiptHandle"].take();
    // The send and the poll begin first, and wait for as long as a quota can delay a request.
    let acknowledging = async {
        let renewal = json!({"QueueUrl": url(QUEUE), "ReceiptHandle": receipt, "VisibilityTimeout": 60});
        user.ok("ChangeMessageVisibility", renewal).await;
        let deletion = json!({"QueueUrl": url(QUEUE), "ReceiptHandle": receipt});
        user.ok("DeleteMessage", deletion).await;
    };
    tokio::select! {
        biased;
        () = user.send(QUEUE, "m") => panic!("the send ended first"),
        _ = user.receive(QUEUE) => panic!("the poll ended first"),
        () = acknowledging => {}
    }
}

/// Connects from an address of this host that is not loopback. The connection stays on the loopback
/// device, but the broker takes it for another host's.
async fn connect_as_stranger(target: &str) -> TcpStream {
    let routes = std::fs::read_to_string("/proc/net/fib_trie").unwrap();
    let source = (routes.lines().zip(routes.lines().skip(1)))
        .filter(|(_, next)| next.contains("/32 host LOCAL"))
        .filter_map(|(line, _)| line.rsplit(' ').next()?.parse::<IpAddr>().ok())
        .find(|address| !address.is_loopback())
        .expect("this test needs a network interface with an IPv4 address");
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::new(source, 0)).unwrap();
    socket.connect(target.parse().unwrap()).await.unwrap()
}

#[tokio::test]
async fn another_host_is_served_only_over_tls() {
    let (rig, admin, user) = start().await;
    let message = |body: &str| json!({"QueueUrl": url(QUEUE), "MessageBody": body});
    let plain = connect_as_stranger(&user.address).await;
    let (status, body) = user.call_on(plain, "SendMessage", &message("plain")).await;
    assert!(status == 400 && body.contains("use https://"), "{status} {body}");

    let certs = Arc::new(ClientCerts::load(&rig.broker.ca()).unwrap());
    let socket = connect_as_stranger(&user.address).await;
    let encrypted = certs.connect("localhost", socket).await.unwrap();
    let (status, body) = user
        .call_on(encrypted, "SendMessage", &message("encrypted"))
        .await;
    assert_eq!(status, 200, "{body}");
    assert_eq!(admin.receive(QUEUE).await["Body"], "encrypted");
}

#[tokio::test]
async fn refusals_and_failed_logins_are_logged_with_their_user() {
    // The subscriber serves every test of this process, so this one has names of its own.
    let file = tempfile::NamedTempFile::new().unwrap();
    let logging = tracing_subscriber::fmt().with_ansi(false);
    logging.with_writer(Arc::new(file.reopen().unwrap())).init();
    let rig = Rig::start().await;
    rig.edit(vec![Edit::CreateUser(
        "mallory".parse().unwrap(),
        User::default(),
    )])
    .await;
    let mut sqs = Sqs::of(&rig, "mallory").await;
    let queue = json!({"QueueUrl": url("salaries")});
    assert_eq!(sqs.call("PurgeQueue", &queue).await.0, 403);
    sqs.key.secret.push('x');
    assert_eq!(sqs.call("PurgeQueue", &queue).await.0, 403);

    let log = std::fs::read_to_string(file.path()).unwrap();
    for words in [
        ["denied a request", "mallory delete group:salaries", "127.0.0.1"],
        ["login failed", "user=mallory method=\"access_key\"", "127.0.0.1"],
    ] {
        let is_logged = |line: &str| words.iter().all(|word| line.contains(word));
        assert!(log.lines().any(is_logged), "{words:?}: {log}");
    }
}
