//! A client's addresses, its runtime, and its trace headers.

use std::collections::HashMap;
use std::pin::pin;
use std::task::{Context, Poll, Wake, Waker};

use futures::StreamExt as _;
use tokio::runtime::{Builder, Runtime};

use super::*;
use crate::fake::{FakeCluster, Reply, TEST_TIMEOUT, TOPIC, within};

fn record() -> Record {
    Record::to(TOPIC).value("a")
}

fn threaded() -> Runtime {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
    runtime.unwrap()
}

/// Runs a future as `#[tokio::test]` does.
fn in_own_test<T>(test: impl Future<Output = T>) -> T {
    let runtime = Builder::new_current_thread().enable_all().build();
    runtime.unwrap().block_on(within(test))
}

/// Runs a future without any runtime.
fn without_tokio<T>(future: impl Future<Output = T>) -> T {
    struct Signal(std::sync::mpsc::Sender<()>);
    impl Wake for Signal {
        fn wake(self: Arc<Self>) {
            let _ = self.0.send(());
        }
    }
    let (signal, woken) = std::sync::mpsc::channel();
    let (waker, mut future) = (Waker::from(Arc::new(Signal(signal))), pin!(future));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => woken.recv_timeout(TEST_TIMEOUT).unwrap(),
        }
    }
}

#[test]
fn client_and_producer_outlive_the_test_that_made_them() {
    let brokers = threaded();
    let cluster = brokers.block_on(FakeCluster::start(1, 1));
    let (client, producer) = in_own_test(async {
        let client = Client::builder([cluster.address(1)]).connect().await.unwrap();
        let producer = client.producer().build().await.unwrap();
        producer.send(record()).await.unwrap();
        (client, producer)
    });
    in_own_test(async {
        assert_eq!(producer.send(record()).await.unwrap().offset, 1);
        client.admin().describe_topic(TOPIC).await.unwrap();
    });
}

#[test]
fn calls_need_no_tokio_runtime() {
    let brokers = threaded();
    let cluster = brokers.block_on(FakeCluster::start(1, 1));
    without_tokio(async {
        let client = Client::builder([cluster.address(1)]).connect().await.unwrap();
        let producer = client.producer().build().await.unwrap();
        producer.send(record()).await.unwrap();
        producer.close(TEST_TIMEOUT).await.unwrap();
        client.admin().describe_topic(TOPIC).await.unwrap();
        let reader = client.consumer().topic(TOPIC, crate::OffsetAt::Earliest);
        let mut reader = reader.build().await.unwrap();
        assert_eq!(reader.recv().await.unwrap().offset, 0);
        reader.end_offsets().await.unwrap();
    });
}

#[test]
fn calls_fail_as_closed_after_the_runtime_has_ended() {
    let (brokers, runtime) = (threaded(), threaded());
    let (cluster, client, producer, pending, (mut member, worker), _streams) = brokers.block_on(async {
        let mut cluster = FakeCluster::start(1, 1).await;
        cluster.answer_produces(Reply::Silence);
        let builder = Client::builder([cluster.address(1)]).runtime(runtime.handle().clone());
        let client = builder.connect().await.unwrap();
        let producer = client.producer().build().await.unwrap();
        let pending = producer.enqueue(record()).await.unwrap();
        cluster.produces(1).await;
        let (member, session) = tokio::join!(client.group("g").topics([TOPIC]).build(), cluster.admit(&[]));
        let (worker, work) = tokio::join!(client.queue("q").build(), async {
            cluster.work().await.started(1)
        });
        let readers = (member.unwrap(), worker.unwrap());
        (cluster, client, producer, pending, readers, (session, work))
    });
    drop(runtime);
    in_own_test(async {
        let lost = pending.await.unwrap_err();
        assert!(lost.maybe_written(), "{lost}");
        let mut messages = worker.stream();
        let errors = [
            lost,
            producer.send(record()).await.unwrap_err(),
            client.admin().describe_topic(TOPIC).await.unwrap_err(),
            client.partitions(TOPIC).await.unwrap_err(),
            client.queue("q").build().await.unwrap_err(),
            client.group("g").topics([TOPIC]).build().await.unwrap_err(),
            member.recv().await.unwrap_err(),
            messages.next().await.unwrap().unwrap_err(),
        ];
        for error in errors {
            assert_eq!(error.kind(), ErrorKind::Closed, "{error}");
        }
        assert!(messages.next().await.is_none());
        assert_eq!(
            member.close(TEST_TIMEOUT).await.map_err(|error| error.kind()),
            Err(ErrorKind::Closed)
        );
    });
    drop(cluster);
}

#[tokio::test]
async fn hooks_run_on_the_runtime_of_the_caller() {
    struct Threads(tokio::sync::mpsc::UnboundedSender<std::thread::ThreadId>);
    impl crate::RebalanceListener for Threads {
        async fn assigned(&self, _: &[TopicPartition]) {
            self.0.send(std::thread::current().id()).unwrap();
        }
    }
    let mut cluster = FakeCluster::start(1, 1).await;
    let client = Client::builder([cluster.address(1)]).connect().await.unwrap();
    let (threads, mut seen) = tokio::sync::mpsc::unbounded_channel();
    let group = client
        .group("g")
        .topics([TOPIC])
        .rebalance_listener(Threads(threads));
    let _joined = tokio::join!(group.build(), cluster.admit(&[0]));
    assert_eq!(within(seen.recv()).await, Some(std::thread::current().id()));
}

#[tokio::test]
async fn producer_adds_the_trace_unless_the_record_has_one() {
    struct FixedTrace(Arc<Mutex<Vec<String>>>);
    impl Propagator for FixedTrace {
        fn inject(&self, headers: &mut HashMap<String, String>) {
            headers.insert("traceparent".to_owned(), "current".to_owned());
        }

        fn extract(&self, _: &tracing::Span, headers: &HashMap<String, String>) {
            self.0.lock().push(headers["traceparent"].clone());
        }
    }
    let (cluster, seen) = (FakeCluster::start(1, 1).await, Arc::default());
    let builder = Client::builder([cluster.address(1)]).propagator(FixedTrace(Arc::clone(&seen)));
    let client = builder.connect().await.unwrap();
    let producer = client.producer().build().await.unwrap();
    producer.send(record()).await.unwrap();
    producer
        .send(record().header("traceparent", "own"))
        .await
        .unwrap();
    producer.try_enqueue(record()).unwrap().await.unwrap();
    let mut reader = cluster.reader().await;
    for _ in 0..3 {
        let record = within(reader.recv()).await.unwrap();
        assert_eq!(record.headers.len(), 1);
        client.link_span(&tracing::Span::none(), &record.headers);
    }
    assert_eq!(*seen.lock(), ["current", "own", "current"]);
}

#[tokio::test(start_paused = true)]
async fn invalid_address_is_refused_before_connecting() {
    let began = Instant::now();
    for bad in [
        "HOST",
        "h:99999",
        "h:0",
        "https://h:7171",
        "http://h:7171",
        "::1:7171",
        "one:1,two",
        " , ",
    ] {
        let error = Client::builder([bad])
            .runtime(Handle::current())
            .connect()
            .await
            .unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidArgument, "{bad}: {error}");
        assert!(error.message().contains("bootstrap address"), "{bad}: {error}");
        assert!(!error.is_retriable(), "{bad}");
    }
    assert_eq!(began.elapsed(), Duration::ZERO);
}

#[test]
fn bootstrap_list_is_split_and_deduplicated() {
    let builder = Client::builder(["one:1, two:2,", "[::1]:3", "one:1"]);
    let all = addresses(&builder.bootstrap).unwrap();
    assert_eq!(
        all.iter().map(HostPort::to_string).collect::<Vec<_>>(),
        ["one:1", "two:2", "[::1]:3"]
    );
}
