//! A fetch stream to one broker, run by its own task.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;

use super::kept::KeptSlots;
use crate::connection::Channel;
use crate::error::{Error, ErrorKind, Result};
use crate::pace::Pace;
use crate::wire::fetch::{FetchRequest, FetchResponse, fetch_stream};

/// Time allowed for a response beyond the fetch's `max_wait`. Corresponds to Kafka's
/// request.timeout. It starts again while a response arrives, and after a slow one.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of fetches queued for the connection.
const MAX_UNSENT: usize = 32;

/// An event on a fetch stream.
#[derive(Debug)]
pub(super) enum StreamEvent {
    /// A fetch response arrived.
    Response {
        stream: u64,
        answer: FetchResponse,
        is_slow: bool,
    },
    /// The stream ended. Its in-flight fetches will get no response.
    Broken { stream: u64, error: Error },
}

/// The fetcher's end of a stream.
#[derive(Debug)]
pub(super) struct BrokerStream {
    pub(super) number: u64,
    /// True if the last response took too long for the stream's [`Pace`].
    pub(super) is_slow: bool,
    /// True once the broker has offered a fetch session, and while that lasts.
    pub(super) has_session: bool,
    pub(super) kept: KeptSlots,
    sender: mpsc::UnboundedSender<FetchRequest>,
}

impl BrokerStream {
    /// Opens a stream. Its task ends when the returned value is dropped.
    pub(super) fn open(
        number: u64,
        channel: Channel,
        events: mpsc::Sender<StreamEvent>,
        tasks: &mut tokio::task::JoinSet<()>,
    ) -> Self {
        // The channel is unbounded, but the limit on in-flight fetches per broker bounds it in
        // practice.
        let (sender, receiver) = mpsc::unbounded_channel();
        tasks.spawn(async move {
            let ended = run(number, channel, receiver, &events).await;
            if let Err(error) = ended {
                let _ = events
                    .send(StreamEvent::Broken {
                        stream: number,
                        error,
                    })
                    .await;
            }
        });
        Self {
            number,
            is_slow: false,
            has_session: false,
            kept: KeptSlots::default(),
            sender,
        }
    }

    /// Sends a fetch. If the stream has ended, a `Broken` event reports that.
    pub(super) fn request(&self, request: FetchRequest) {
        let _ = self.sender.send(request);
    }
}

/// A fetch that awaits its response.
struct OpenFetch {
    sent_at: Instant,
    max_wait: Duration,
    deadline: Instant,
}

async fn run(
    stream: u64,
    channel: Channel,
    mut receiver: mpsc::UnboundedReceiver<FetchRequest>,
    events: &mpsc::Sender<StreamEvent>,
) -> Result<()> {
    let (to_broker, requests) = mpsc::channel(MAX_UNSENT);
    let mut backlog = channel.backlog();
    let opening = fetch_stream(channel, requests);
    let silent = || {
        let message = format!("the broker did not respond to a fetch within {RESPONSE_TIMEOUT:?}");
        Error::new(ErrorKind::TimedOut, message)
    };
    let mut answers = crate::runtime::timeout(RESPONSE_TIMEOUT, opening)
        .await
        .map_err(|_| silent())??;
    let (mut open, mut pace) = (BTreeMap::<u64, OpenFetch>::new(), Pace::default());
    loop {
        let deadline = open.values().map(|fetch| fetch.deadline).min();
        tokio::select! {
            request = receiver.recv() => {
                let Some(mut request) = request else { return Ok(()) };
                let limit = pace.max_bytes().max(request.min_bytes.saturating_mul(2));
                request.max_bytes = request.max_bytes.min(limit);
                let (sent_at, max_wait) = (Instant::now(), request.max_wait);
                let deadline = sent_at + max_wait + RESPONSE_TIMEOUT;
                open.insert(request.id, OpenFetch { sent_at, max_wait, deadline });
                if to_broker.send(request).await.is_err() {
                    return Err(ended());
                }
            }
            answer = answers.next() => {
                let answer = answer?.ok_or_else(ended)?;
                let is_slow = open.remove(&answer.id).is_some_and(|fetch| {
                    pace.note(answer.batch_bytes(), fetch.sent_at.elapsed(), fetch.max_wait)
                });
                backlog.restart(Instant::now());
                if is_slow {
                    extend(&mut open);
                }
                if events.send(StreamEvent::Response { stream, answer, is_slow }).await.is_err() {
                    return Ok(());
                }
            }
            () = sleep_until(deadline) => {
                if !backlog.is_crawling(Instant::now()) {
                    return Err(silent());
                }
                extend(&mut open);
            }
        }
    }
}

fn extend(open: &mut BTreeMap<u64, OpenFetch>) {
    for fetch in open.values_mut() {
        fetch.deadline = fetch.deadline.max(Instant::now() + RESPONSE_TIMEOUT);
    }
}

fn ended() -> Error {
    Error::new(ErrorKind::Unreachable, "the broker closed the fetch stream")
}

/// Sleeps until `at`, or forever if it is `None`.
pub(super) async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => crate::runtime::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
