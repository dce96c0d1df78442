//! The task that carries a worker's ledger to a broker.
//!
//! 1. It keeps one stream open. After a retriable failure, or if its broker is marked as sick, it
//!    resumes at the next broker.
//! 2. When the worker stops, it waits for the outcomes so far, and closes the stream. That gives
//!    back every message that the application has not seen.
//! 3. If the application still holds messages then, a stream without credit serves those.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::HindranceKind;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use super::ledger::{PULSE, Settings};
use super::shared::Shared;
use crate::admin::retry::LagAllowance;
use crate::client::Client;
use crate::error::{Error, ErrorKind, Result};
use crate::pace::Backlog;
use crate::queue_types::Hindrance;
use crate::wire::work::{self, WorkEvent, WorkEvents, WorkRequest, WorkStart};

/// Time for which a broker may leave a start, a close or all acknowledgements unanswered. It may
/// itself be waiting for a new coordinator. After this time another broker is tried.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum number of requests that wait for the connection.
const MAX_UNSENT: usize = 4;
/// A stream that lasted this long is resumed without a pause.
const STEADY_AFTER: Duration = Duration::from_secs(1);
/// Minimum interval between two warnings of one worker.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Driver {
    client: Client,
    shared: Arc<Shared>,
    settings: Settings,
    name: String,
    /// The session of the newest stream, unless that was closed.
    session: Option<u64>,
    /// Number of attempts to resume that session.
    attempts: u32,
    /// True once the stream that received messages is closed.
    is_closed: bool,
    last_warning: Option<Instant>,
}

pub(super) struct Stream {
    address: Arc<str>,
    began: Instant,
    requests: mpsc::Sender<WorkRequest>,
    events: WorkEvents,
    backlog: Backlog,
    close_sent: Option<Instant>,
}

impl Driver {
    pub(super) fn new(client: Client, shared: Arc<Shared>, settings: Settings, name: String) -> Self {
        Self {
            client,
            shared,
            settings,
            name,
            session: None,
            attempts: 0,
            is_closed: false,
            last_warning: None,
        }
    }

    /// Opens a stream at the next broker, and resumes the last session there.
    pub(super) async fn open(&mut self, timeout: Duration) -> Result<Stream> {
        self.attempts = self.attempts.saturating_add(1);
        let start = WorkStart {
            queue: self.shared.queue.clone(),
            lock: self.settings.lock,
            worker: self.name.clone(),
            resume: (self.session)
                .map(|session| (session, self.attempts, self.shared.ledger.lock().receipts())),
        };
        let channel = self.client.inner.any_channel()?;
        let backlog = channel.backlog();
        let (requests, later) = mpsc::channel(MAX_UNSENT);
        let (address, began) = (channel.address(), Instant::now());
        let opening = |channel| async move {
            let mut events = work::open(channel, start, later).await?;
            loop {
                match events.next().await? {
                    Some(WorkEvent::Start { session }) => return Ok::<_, Error>((session, events)),
                    Some(_) => {}
                    None => return Err(ended_by_broker()),
                }
            }
        };
        let opening = self.client.inner.metadata.unless_sick(channel, opening);
        let opened = crate::runtime::timeout(timeout, opening).await;
        let (session, events) = opened.unwrap_or_else(|_| Err(unanswered("the worker's start", timeout)))?;
        (self.session, self.attempts) = (Some(session), 0);
        Ok(Stream {
            address,
            began,
            requests,
            events,
            backlog,
            close_sent: None,
        })
    }

    pub(super) async fn run(mut self, first: Stream) {
        if let Err(error) = self.work(first).await {
            self.shared.fail(error);
        }
    }

    async fn work(&mut self, mut stream: Stream) -> Result<()> {
        let mut pauses = crate::backoff::delays();
        loop {
            let began = Instant::now();
            let result = self.serve(stream).await;
            self.shared.ledger.lock().stream_ended(Instant::now());
            match result {
                Ok(()) => {
                    (self.session, self.is_closed) = (None, true);
                    self.shared.ended(Ok(()));
                    if self.shared.ledger.lock().is_empty() {
                        return Ok(());
                    }
                }
                Err(error) => {
                    LagAllowance::for_queues().check(&error)?;
                    let queue = &self.shared.queue;
                    tracing::debug!(queue, %error, "the queue worker lost its connection to the broker; reconnecting");
                    self.client.inner.metadata.request_refresh();
                    if began.elapsed() >= STEADY_AFTER {
                        pauses = crate::backoff::delays();
                    } else {
                        crate::runtime::sleep(pauses.next().unwrap_or(crate::backoff::LONGEST)).await;
                    }
                }
            }
            stream = self.reopen().await?;
        }
    }

    /// Tries the brokers in turn. Only a worker that has stopped and holds nothing gives up.
    async fn reopen(&mut self) -> Result<Stream> {
        let (began, mut lag) = (Instant::now(), LagAllowance::for_queues());
        let mut pauses = crate::backoff::delays();
        loop {
            let error = match self.open(STALL_TIMEOUT).await {
                Ok(stream) => {
                    self.shared.set_hindrance(None);
                    return Ok(stream);
                }
                Err(error) => error,
            };
            lag.check(&error)?;
            self.sweep(Instant::now());
            let is_idle = {
                let ledger = self.shared.ledger.lock();
                ledger.stop_reason().is_some() && ledger.is_empty()
            };
            if is_idle && began.elapsed() >= self.settings.timeout {
                return Err(error);
            }
            if began.elapsed() >= STEADY_AFTER {
                self.hindered(Some(Hindrance {
                    kind: HindranceKind::Unavailable.name().to_owned(),
                    message: format!("the worker is reconnecting: {}", error.message()),
                }));
            }
            crate::runtime::sleep(pauses.next().unwrap_or(crate::backoff::LONGEST)).await;
        }
    }

    /// Serves a stream until it is closed or breaks.
    async fn serve(&mut self, mut stream: Stream) -> Result<()> {
        let shared = Arc::clone(&self.shared);
        let mut timer = pin!(sleep_until(Instant::now() + STALL_TIMEOUT));
        let (metadata, address) = (
            Arc::clone(&self.client.inner.metadata),
            Arc::clone(&stream.address),
        );
        let mut sickness = pin!(metadata.until_sick(&address, stream.began));
        let mut active_at = Instant::now();
        let mut next_pulse = active_at + PULSE;
        loop {
            let now = Instant::now();
            if next_pulse <= now {
                next_pulse = now + PULSE;
                if stream.backlog.is_crawling(now) {
                    shared.ledger.lock().still_receiving(now);
                }
            }
            self.sweep(now);
            let is_full = self.send(&mut stream, now);
            let (next_sweep, stalled_since) = {
                let mut ledger = shared.ledger.lock();
                ledger.awake(now);
                (ledger.next_sweep(), stream.close_sent.or(ledger.stalled_since()))
            };
            let give_up = stalled_since.unwrap_or(now) + STALL_TIMEOUT;
            if give_up <= now {
                return Err(unanswered("the worker's requests", STALL_TIMEOUT));
            }
            let look_at = match stalled_since {
                Some(since) => metadata.look_if_late(since, now),
                None => metadata.look_while_quiet(active_at, now),
            };
            // Waking early is harmless, and cheaper than moving the timer for each message.
            let wake = next_sweep
                .into_iter()
                .chain([look_at])
                .fold(give_up.min(next_pulse), Instant::min);
            if wake < timer.deadline() || timer.deadline() <= now {
                timer.as_mut().reset(wake);
            }
            tokio::select! {
                biased;
                event = stream.events.next() => match event? {
                    Some(event) => {
                        active_at = Instant::now();
                        shared.ledger.lock().awake(active_at);
                        self.handle(event, active_at);
                    }
                    None if stream.close_sent.is_some() => return Ok(()),
                    None => return Err(ended_by_broker()),
                },
                () = shared.changed.notified() => {}
                Ok(_) = stream.requests.reserve(), if is_full => {}
                error = &mut sickness => return Err(error),
                () = &mut timer => {}
            }
        }
    }

    /// Sends all that is due. Returns true if the connection takes no more for now.
    fn send(&self, stream: &mut Stream, now: Instant) -> bool {
        let mut ledger = self.shared.ledger.lock();
        while stream.close_sent.is_none() {
            let Ok(permit) = stream.requests.try_reserve() else {
                return true;
            };
            if ledger.is_ready_to_close() && (!self.is_closed || ledger.is_empty()) {
                stream.close_sent = Some(now);
                permit.send(WorkRequest {
                    close: Some(ledger.receipts()),
                    ..WorkRequest::default()
                });
            } else if let Some(request) = ledger.next_request(now) {
                permit.send(request);
            } else {
                break;
            }
        }
        false
    }

    fn handle(&mut self, event: WorkEvent, now: Instant) {
        match event {
            WorkEvent::Messages(messages) => {
                let count = self.shared.ledger.lock().arrived(messages, now);
                self.shared.set_hindrance(None);
                self.shared.arrivals.add_permits(count);
            }
            WorkEvent::Response { id, failures } => {
                let unreported = self.shared.ledger.lock().answered(id, failures, now);
                self.warn_of(&unreported);
            }
            WorkEvent::Hindrance(hindrance) => self.hindered(hindrance),
            WorkEvent::Start { .. } => {}
        }
        let released = self.shared.ledger.lock().release_withheld(now);
        self.shared.arrivals.add_permits(released);
    }

    fn sweep(&mut self, now: Instant) {
        let unreported = self.shared.ledger.lock().sweep(now);
        self.warn_of(&unreported);
    }

    fn hindered(&mut self, hindrance: Option<Hindrance>) {
        if self.shared.set_hindrance(hindrance.clone())
            && let Some(hindrance) = hindrance
            && self.may_warn()
        {
            tracing::warn!("queue \"{}\" is held up: {hindrance}", self.shared.queue);
        }
    }

    fn warn_of(&mut self, unreported: &[Error]) {
        if let Some(error) = unreported.first()
            && self.may_warn()
        {
            let messages = tidelog_types::plural(unreported.len(), "message");
            let queue = &self.shared.queue;
            tracing::warn!(%error, "the worker could not acknowledge or renew {messages} of queue \
                                    \"{queue}\"");
        }
    }

    fn may_warn(&mut self) -> bool {
        let is_due = (self.last_warning).is_none_or(|last| last.elapsed() >= WARNING_INTERVAL);
        if is_due {
            self.last_warning = Some(Instant::now());
        }
        is_due
    }
}

/// Callers must not wait for a driver that has ended, as it does when its runtime shuts down.
impl Drop for Driver {
    fn drop(&mut self) {
        self.shared.fail(self.shared.closed_error());
    }
}

fn ended_by_broker() -> Error {
    Error::new(
        ErrorKind::Unreachable,
        "the broker closed the queue worker's stream",
    )
}

fn unanswered(what: &str, timeout: Duration) -> Error {
    let seconds = timeout.as_secs_f64();
    let text = format!("the broker did not answer {what} within {seconds:.0} s; check the cluster's health");
    Error::new(ErrorKind::TimedOut, text)
}
