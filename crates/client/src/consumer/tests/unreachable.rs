//! Tests of log messages and errors when brokers are unreachable.

use std::io::Write;

use tokio::sync::watch;
use tracing::subscriber::DefaultGuard;
use tracing_subscriber::fmt::MakeWriter;

use super::*;
use crate::Record;
use crate::fake::{FakeCluster, Leadership, batch};
use crate::producer::ProducerBuilder;

/// An address without a listener.
const NOWHERE: &str = "127.0.0.1:1";

/// Captures the log output of the current thread. On a single-threaded runtime this covers every
/// task.
#[derive(Clone, Default)]
struct Log(watch::Sender<String>);

impl Log {
    fn capture() -> (Self, DefaultGuard) {
        // With a single subscriber, tracing asks only the first thread that reaches a log line
        // whether it is wanted, and keeps the answer. Other tests' threads must want it too.
        let discard = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN);
        let _ = discard.with_writer(std::io::sink).try_init();
        let log = Self::default();
        let subscriber = tracing_subscriber::fmt()
            .with_max_level(tracing::Level::WARN)
            .with_ansi(false)
            .with_writer(log.clone())
            .finish();
        (log, tracing::subscriber::set_default(subscriber))
    }

    fn lines(&self, about: &str) -> Vec<String> {
        lines(&self.0.borrow(), about)
    }

    /// Waits for the first line that contains `about`.
    async fn line(&self, about: &str) -> String {
        let mut text = self.0.subscribe();
        let text = text.wait_for(|text| text.contains(about)).await.unwrap();
        lines(&text, about).remove(0)
    }
}

fn lines(text: &str, about: &str) -> Vec<String> {
    let about = text.lines().filter(|line| line.contains(about));
    about.map(str::to_owned).collect()
}

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        let text = std::str::from_utf8(bytes).expect("whole lines are written");
        self.0.send_modify(|known| known.push_str(text));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl MakeWriter<'_> for Log {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        self.clone()
    }
}

/// Starts two brokers. Broker 2 is the leader and advertises an unreachable address. Returns the
/// cluster and broker 2's real address.
async fn led_from_nowhere() -> (FakeCluster, String) {
    let cluster = FakeCluster::start(2, 1).await;
    cluster.append(0, batch(0, 1));
    cluster.elect(0, Leadership { by: 2, epoch: 1 });
    let address = cluster.address(2);
    cluster.advertise(2, NOWHERE);
    (cluster, address)
}

#[tokio::test]
async fn unreachable_advertised_address_and_recovery_are_logged_once() {
    let (log, _guard) = Log::capture();
    let (cluster, address) = led_from_nowhere().await;
    let mut consumer = cluster.reader().await;
    let waiting = consumer.recv();
    tokio::pin!(waiting);
    let line = tokio::select! {
        record = &mut waiting => panic!("{record:?} from nowhere"),
        line = within(log.line("broker 2")) => line,
    };
    for what in [NOWHERE, "its advertised address", "Connection refused"] {
        assert!(line.contains(what), "no {what:?} in {line}");
    }
    // Repeated failures are not logged again. Each failure triggers a metadata refresh.
    let requests_before = cluster.received().metadata;
    tokio::select! {
        record = &mut waiting => panic!("{record:?} from nowhere"),
        () = cluster.until(|model| model.received.metadata >= requests_before + 3) => {}
    }
    assert_eq!(log.lines(NOWHERE).len(), 1, "{:?}", log.lines(NOWHERE));
    cluster.advertise(2, address);
    assert_eq!(within(waiting).await.unwrap().offset, 0);
}

#[tokio::test]
async fn delivery_timeout_names_address_and_cause() {
    let (cluster, _) = led_from_nowhere().await;
    let impatient = |usual: ProducerBuilder| {
        usual
            .enable_idempotence(false)
            .delivery_timeout(Duration::from_millis(700))
            .request_timeout(Duration::from_millis(500))
    };
    let producer = cluster.producer_with(impatient).await;
    let sent = within(producer.send(Record::to("t").value("x"))).await;
    let error = sent.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TimedOut);
    for what in [
        NOWHERE,
        "the Log/ProduceStream request to ",
        "Connection refused",
        "t-0",
    ] {
        assert!(error.message().contains(what), "no {what:?} in {error}");
    }
}

#[tokio::test(start_paused = true)]
async fn unanswered_call_error_names_address_and_cause() {
    // This listener accepts connections and never responds.
    let mute = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = mute.local_addr().unwrap().to_string();
    let client = Client::builder([address.as_str(), NOWHERE]).runtime(tokio::runtime::Handle::current());
    let error = client
        .connect_timeout(Duration::from_secs(3))
        .connect()
        .await
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unreachable);
    let text = error.to_string();
    assert!(text.contains(&address) && text.contains(NOWHERE), "{text}");
    assert!(text.contains("the Admin/Metadata request to "), "{text}");
    assert!(
        text.contains("no response within 2.0 s") || text.contains("Connection refused"),
        "{text}"
    );
    assert!(!text.contains("--"), "a library knows no command line: {text}");
}

/// Returns a runtime that simulates a process: dropping it closes the connections of a broker that
/// runs on it.
fn process() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap()
}

/// Drops the runtime, and returns when its listeners and connections are closed.
async fn kill(process: tokio::runtime::Runtime) {
    tokio::task::spawn_blocking(|| drop(process)).await.unwrap();
}

#[tokio::test]
async fn polling_loop_waits_while_all_brokers_are_down() {
    let (log, _guard) = Log::capture();
    let process = process();
    let cluster = process.spawn(FakeCluster::start(1, 1)).await.unwrap();
    cluster.append(0, batch(0, 1));
    let mut consumer = cluster.reader().await;
    assert_eq!(offsets(&mut consumer, 1).await, [0]);
    kill(process).await;
    // No broker responds from here on, so the paused clock can auto-advance.
    tokio::time::pause();
    let lasts = Duration::from_secs(3);
    let mut lines = Vec::new();
    let obvious_loop = async {
        loop {
            lines.extend(consumer.recv().await.err());
        }
    };
    let _ = tokio::time::timeout(lasts, obvious_loop).await;
    assert!(lines.len() <= 10, "{} lines in {lasts:?}: {lines:?}", lines.len());
    let told = log.lines(&cluster.address(1));
    assert!((1..=2).contains(&told.len()), "{told:?}");
}

#[tokio::test]
async fn broker_recovery_is_logged_once() {
    let (log, _guard) = Log::capture();
    let process = process();
    let cluster = process.spawn(FakeCluster::start(1, 1)).await.unwrap();
    let client = cluster.client().await;
    let address = cluster.address(1);
    kill(process).await;
    client.inner.metadata.request_refresh();
    within(log.line("stopped responding")).await;
    let _again = FakeCluster::start_at(&address).await;
    within(log.line("broker 1 is reachable again at")).await;
    assert_eq!(log.lines(&address).len(), 2, "{:?}", log.lines(&address));
}

#[tokio::test]
async fn minute_without_coordinator_stream_is_logged() {
    let (log, _guard) = Log::capture();
    let process = process();
    let mut cluster = process.spawn(FakeCluster::start(1, 1)).await.unwrap();
    let (_consumer, session) = cluster.member(&[0]).await;
    session.keep_alive();
    kill(process).await;
    // No broker responds from here on, so the paused clock can auto-advance.
    tokio::time::pause();
    let about = "the coordinator of group g has been unreachable for";
    let line = tokio::time::timeout(Duration::from_mins(5), log.line(about)).await;
    let line = line.unwrap();
    assert!(line.contains("; retrying"), "{line}");
}

/// The leader simulates a frozen process: the kernel accepts its connections, but it never
/// responds.
#[tokio::test]
async fn silent_leader_is_abandoned_for_new_leader() {
    let _log = Log::capture();
    let cluster = FakeCluster::start(2, 1).await;
    cluster.append(0, batch(0, 1));
    let mut consumer = cluster.reader().await;
    assert_eq!(within(consumer.recv()).await.unwrap().offset, 0);
    let mute = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    cluster.advertise(1, mute.local_addr().unwrap().to_string());
    cluster.elect(0, Leadership { by: 1, epoch: 2 });
    let waiting = consumer.recv();
    tokio::pin!(waiting);
    let (_held, _) = tokio::select! {
        record = &mut waiting => panic!("{record:?} from nowhere"),
        held = within(mute.accept()) => held.unwrap(),
    };
    cluster.append(0, batch(1, 1));
    cluster.elect(0, Leadership { by: 2, epoch: 3 });
    // Five seconds is much shorter than the time that the connection to the silent leader needs to
    // time out.
    let read = tokio::time::timeout(Duration::from_secs(5), waiting).await;
    assert_eq!(read.expect("the next leader is found").unwrap().offset, 1);
}
