use tidelog_proto::internal::v1::HelloRequest;
use tidelog_proto::internal::v1::raft_client::RaftClient;
use tokio::net::TcpListener;

use super::*;

const DEADLINE: Duration = Duration::from_secs(10);

fn two() -> BrokerId {
    BrokerId::new(2).unwrap()
}

/// Returns a listener that accepts connections but never responds, like a dead host, and a pool in
/// which broker 2 has the listener's address.
async fn silent_host(name: &str) -> (TcpListener, PeerPool) {
    let host = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("{name}:{}", host.local_addr().unwrap().port());
    let pool = PeerPool::new(BrokerId::new(1).unwrap(), [(two(), address)]);
    pool.registered(two(), BrokerEpoch(5));
    (host, pool)
}

/// Starts a call to broker 2 that ends only when its connection does.
fn call(pool: &PeerPool) -> tokio::task::JoinHandle<()> {
    let channel = pool.channel(two(), Lane::Control).unwrap();
    tokio::spawn(async move {
        let answer = RaftClient::new(channel).hello(HelloRequest::default()).await;
        assert!(answer.is_err(), "nobody answers");
    })
}

async fn soon<T>(what: &str, it: impl Future<Output = T>) -> T {
    let Ok(done) = tokio::time::timeout(DEADLINE, it).await else {
        panic!("never: {what}")
    };
    done
}

#[tokio::test]
async fn new_registration_aborts_old_connection() {
    let (host, pool) = silent_host("localhost").await;
    let first = call(&pool);
    let _first = soon("a connection", host.accept()).await.unwrap();
    pool.registered(two(), BrokerEpoch(5));
    assert!(!first.is_finished(), "the same registration is no news");
    let began = Instant::now();
    pool.registered(two(), BrokerEpoch(9));
    soon("the call fails", first).await.unwrap();
    assert!(began.elapsed() < KEEP_ALIVE, "before keep-alive notices");
    let _second = call(&pool);
    soon("another connection", host.accept()).await.unwrap();
}

#[tokio::test]
async fn address_change_aborts_old_connection() {
    let (host, pool) = silent_host("127.0.0.1").await;
    let first = call(&pool);
    let _first = soon("a connection", host.accept()).await.unwrap();
    let elsewhere = TcpListener::bind("127.0.0.1:0").await.unwrap();
    pool.set_address(two(), &elsewhere.local_addr().unwrap().to_string());
    soon("the call fails", first).await.unwrap();
    let _second = call(&pool);
    soon("a connection to the new address", elsewhere.accept())
        .await
        .unwrap();
}

#[tokio::test]
async fn registration_at_ip_address_keeps_connection() {
    let (host, pool) = silent_host("127.0.0.1").await;
    let first = call(&pool);
    let _first = soon("a connection", host.accept()).await.unwrap();
    pool.registered(two(), BrokerEpoch(9));
    let ends = tokio::time::timeout(Duration::from_millis(500), first).await;
    assert!(ends.is_err(), "it still waits for its answer");
}

#[tokio::test]
async fn failed_call_and_dial_mark_broker_unreachable() {
    let (host, pool) = silent_host("127.0.0.1").await;
    pool.probe().await;
    assert_eq!(pool.unreachable(), [], "nobody called it");
    pool.missed(two());
    assert_eq!(pool.unreachable(), [], "it may be well");
    pool.probe().await;
    assert_eq!(pool.unreachable(), [two()]);
    let why = pool.reaches(two()).await.unwrap_err();
    let address = host.local_addr().unwrap();
    assert!(
        why.contains(&format!("broker 1 cannot connect to {address} (timed out)")),
        "{why}"
    );
    drop(host);
    let why = pool.reaches(two()).await.unwrap_err();
    assert!(why.contains("connection refused"), "{why}");
    pool.reached(two());
    assert_eq!(pool.unreachable(), []);
    assert_eq!(pool.reaches(two()).await, Ok(()), "it answered a moment ago");
}

#[tokio::test]
async fn advice_names_dns_only_for_host_names() {
    for (name, names_dns) in [("localhost", true), ("127.0.0.1", false)] {
        let (_host, pool) = silent_host(name).await;
        let why = pool.reaches(two()).await.unwrap_err();
        assert_eq!(
            why.contains("check DNS, listeners.peer.advertise"),
            names_dns,
            "{why}"
        );
        assert_eq!(why.contains("(timed out)"), !names_dns, "{why}");
    }
}
