//! The session task. It keeps a stream to the coordinator open for as long as the member exists.

use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use tidelog_member::membership::{Contact, Identity, is_removal};
use tidelog_types::{ErrorCode, lease};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::stream::{Heartbeat, JOIN_TIMEOUT, MemberStream};
use super::{Command, Directive, Membership};
use crate::client::Client;
use crate::connection::Lane;
use crate::consumer::broker_stream::sleep_until;
use crate::consumer::committer::Committer;
use crate::consumer::shared::Shared;
use crate::coordinators::LOOKUP_TIMEOUT;
use crate::error::{Error, ErrorKind, Result};
use crate::reachability::Outage;
use crate::wire::RefusalWithHint;
use crate::wire::session::{AssignedPartition, CoordinatorEvent, JoinRequest, MemberMessage};

/// Time for which a member that leaves for lack of polls waits for its last commit.
const LAST_COMMIT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum time that a join waits for another process to release the instance id. After a process
/// is killed, the coordinator must notice its broken connection, and wait for its lease.
const INSTANCE_RELEASE_TIMEOUT: Duration = Duration::from_secs(15);
/// Time without a response after which a member asks whether its coordinator has a successor.
const OVERDUE: Duration = Duration::from_millis(500);
/// A member has only seconds to resume, so its pauses between attempts are divided by this number.
const RESUME_PAUSE_DIVISOR: u32 = 4;
/// Time after which a member leaves if each lease has ended before it arrives. Its heartbeats would
/// otherwise keep partitions that it cannot read.
const LATE_LIMIT: Duration = Duration::from_secs(10);
/// Minimum interval between two warnings of a pause. On a slow link, a lease lapses each second.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The reason why the stream to the coordinator ended. In some of these cases, the member also
/// loses its partitions and must join again.
#[derive(Debug)]
enum StreamEnd {
    /// The member left.
    Left,
    /// The stream broke. The member keeps its partitions and resumes.
    Broken(Error),
    /// The coordinator removed the member from the group. This is also assumed if no response
    /// arrived within the session timeout.
    Lost(Error),
    /// The member left because the application did not poll within `max_poll_interval`.
    Idle,
    /// The member left because its link to the coordinator at this address is too slow for a lease.
    SlowLink(String),
    /// A permanent error. The consumer must end, because joining again would fail too.
    Fatal(Error),
}

/// State of the session task.
pub(crate) struct Session {
    client: Client,
    shared: Arc<Shared>,
    membership: Membership,
    directives: watch::Sender<Directive>,
    commands: mpsc::UnboundedReceiver<Command>,
    stream: u64,
    contact: Contact<Instant>,
    /// True if the log has reported the end of the lease.
    is_paused: bool,
    /// No further pause is reported before this time.
    next_warning: Instant,
    /// The time over which the latest responses arrived, if none of them brought a running lease.
    late: Option<Range<Instant>>,
    leaving: bool,
    /// The time at which joining began to wait for the instance id to be released.
    unreleased: Option<Instant>,
    /// Tracks how long the member has been without a stream to its coordinator. `None` while it has
    /// one.
    outage: Option<Outage>,
}

impl Session {
    pub(crate) fn new(
        client: Client,
        shared: Arc<Shared>,
        membership: Membership,
        directives: watch::Sender<Directive>,
        commands: mpsc::UnboundedReceiver<Command>,
    ) -> Self {
        Self {
            client,
            shared,
            membership,
            directives,
            commands,
            stream: 0,
            contact: Contact::new(JOIN_TIMEOUT),
            is_paused: false,
            next_warning: Instant::now(),
            late: None,
            leaving: false,
            unreleased: None,
            outage: None,
        }
    }

    /// Runs until the member leaves or fails permanently.
    pub(crate) async fn run(mut self) {
        let mut pauses = crate::backoff::delays();
        loop {
            let contact_before = self.contact.lease.last_contact();
            match self.run_stream().await {
                StreamEnd::Left => return,
                StreamEnd::Fatal(error) => {
                    self.lose(&error, "has stopped");
                    self.shared.end(error);
                    return;
                }
                StreamEnd::Broken(error) => {
                    tracing::info!(group = %self.membership.group, %error, "lost the connection to the group coordinator; reconnecting");
                    self.no_stream(&error);
                }
                StreamEnd::Lost(error) => {
                    self.lose(&error, "will rejoin the group");
                    self.no_stream(&error);
                }
                StreamEnd::Idle => {
                    self.lose(
                        &idle(self.membership.max_poll_interval),
                        "will rejoin the group at the next poll",
                    );
                    self.wait_for_poll().await;
                }
                StreamEnd::SlowLink(address) => self.wait_for_fast_link(&address).await,
            }
            // The consumer is closing and is not a member of the group, so there is no need to send
            // Leave.
            if self.leaving && self.contact.lease.last_contact().is_none() {
                return;
            }
            if self.contact.lease.last_contact() != contact_before {
                pauses = crate::backoff::delays();
            }
            let pause = pauses.next().unwrap_or(crate::backoff::LONGEST);
            let divisor = self
                .contact
                .lease
                .last_contact()
                .map_or(1, |_| RESUME_PAUSE_DIVISOR);
            tokio::time::sleep(pause / divisor).await;
        }
    }

    /// Records the error that left the member without a stream to its coordinator. Logs a warning
    /// once a minute while the outage lasts.
    fn no_stream(&mut self, error: &Error) {
        if error.code() != Some(ErrorCode::UnreleasedInstanceId) {
            // The next coordinator begins the wait for the holder's lease again.
            self.unreleased = None;
        }
        self.shared.set_join_error(Some(error.clone()));
        self.warn_of_pause();
        let now = Instant::now();
        if let Some(lasts) = self.outage.get_or_insert_with(|| Outage::new(now)).is_due(now) {
            let group = &self.membership.group;
            tracing::warn!(
                "the coordinator of group {group} has been unreachable for {} s: {error}; retrying",
                lasts.as_secs()
            );
        }
    }

    /// Opens a stream and serves it until it ends.
    async fn run_stream(&mut self) -> StreamEnd {
        let session_deadline = self.contact.session_deadline();
        let shared = Arc::clone(&self.shared);
        let opened = tokio::select! {
            opened = self.open() => opened,
            () = sleep_until(session_deadline) => Err(StreamEnd::Lost(session_expired(&shared))),
        };
        let mut stream = match opened {
            Ok(stream) => stream,
            Err(end) => return end,
        };
        let end = self.serve(&mut stream).await;
        if let StreamEnd::Broken(error) = &end
            && error.is_lost_connection()
        {
            self.forget(&stream.address, &RefusalWithHint::new(error.clone()));
        }
        end
    }

    async fn serve(&mut self, stream: &mut MemberStream) -> StreamEnd {
        let of = |kind, what: &str| {
            Error::new(
                kind,
                format!("the group coordinator at {} {what}", stream.address),
            )
        };
        let no_answer = of(ErrorKind::TimedOut, "is not responding");
        let stream_closed = of(ErrorKind::Unreachable, "closed the stream");
        let (metadata, address) = (Arc::clone(&self.client.inner.metadata), stream.address.clone());
        let mut sickness = std::pin::pin!(metadata.until_sick(&address, stream.began));
        let (inner, group) = (Arc::clone(&self.client.inner), Arc::clone(&self.membership.group));
        let mut succession = std::pin::pin!(inner.until_coordinator_moved(&group, &address));
        loop {
            if self.leave_if_link_is_slow(stream).await {
                return StreamEnd::SlowLink(address.clone());
            }
            let unanswered_since = self.contact.lease.unanswered_since();
            let answer_by = self.contact.response_deadline();
            let look_at = unanswered_since.map(|sent| metadata.look_if_late(sent, Instant::now()));
            let is_overdue = unanswered_since.is_some_and(|sent| sent.elapsed() >= OVERDUE);
            if is_overdue {
                self.warn_of_pause();
            }
            let idle_by = self.idle_by();
            let session_deadline = self.contact.session_deadline();
            let end = tokio::select! {
                event = stream.events.next() => match event {
                    Ok(Some(event)) => self.on_event(event, stream),
                    Ok(None) if self.leaving => ControlFlow::Break(StreamEnd::Left),
                    Ok(None) => ControlFlow::Break(StreamEnd::Broken(stream_closed.clone())),
                    Err(error) => ControlFlow::Break(StreamEnd::Broken(error.context(&stream.address))),
                },
                Some(command) = self.commands.recv() => self.on_command(command, stream),
                () = stream.heartbeat.is_due() => self.beat(stream),
                error = &mut sickness => ControlFlow::Break(StreamEnd::Broken(error)),
                error = &mut succession, if is_overdue => ControlFlow::Break(StreamEnd::Broken(error)),
                () = sleep_until(look_at) => ControlFlow::Continue(()),
                () = sleep_until(answer_by) => ControlFlow::Break(StreamEnd::Broken(no_answer.clone())),
                () = sleep_until(idle_by) => self.leave_if_idle(stream).await,
                () = sleep_until(session_deadline) => ControlFlow::Break(StreamEnd::Lost(session_expired(&self.shared))),
            };
            if let ControlFlow::Break(end) = end {
                return end;
            }
        }
    }

    async fn open(&mut self) -> Result<MemberStream, StreamEnd> {
        let inner = &self.client.inner;
        let timeout = self
            .contact
            .lease
            .last_contact()
            .map_or(JOIN_TIMEOUT, |_| LOOKUP_TIMEOUT);
        let found = inner.coordinator_channel(&self.membership.group, timeout);
        let (address, _) = found.await.map_err(broken_or_fatal)?;
        let channel = inner.connections.in_lane(Lane::Sessions, &address);
        let channel = channel.map_err(broken_or_fatal)?;
        // The join gives up every partition that it does not list, so none may be added meanwhile.
        self.directives
            .send_if_modified(|directive| directive.target.take().is_some());
        let identity = self.shared.identity();
        let owned = if identity.is_member() {
            self.shared.with_slots(|slots| slots.owned(identity.incarnation))
        } else {
            BTreeSet::new()
        };
        let join = JoinRequest {
            group: self.membership.group.to_string(),
            member_id: identity.member_id,
            epoch: identity.epoch,
            instance_id: self.membership.instance_id.clone(),
            subscription: self.membership.subscription.clone(),
            owned,
            client_id: self.client.client_id().to_owned(),
            max_poll_interval: self.membership.max_poll_interval,
        };
        let leave_message = self.leaving.then(|| self.leave_message());
        let call = |channel| MemberStream::open(address.clone(), channel, join, leave_message);
        let succession = async {
            tokio::time::sleep(OVERDUE).await;
            inner
                .until_coordinator_moved(&self.membership.group, &address)
                .await
        };
        let opened = tokio::select! {
            opened = inner.metadata.unless_sick(channel, call) => opened,
            error = succession => Err(error),
        };
        match opened {
            Ok(stream) => {
                self.stream += 1;
                self.contact.lease.join_sent(stream.began);
                Ok(stream)
            }
            Err(error) => {
                self.forget(&address, &RefusalWithHint::new(error.clone()));
                Err(broken_or_fatal(error.context(&address)))
            }
        }
    }

    /// Drops the cached coordinator address if that broker did not respond or does not coordinate
    /// the group.
    fn forget(&self, address: &str, refusal: &RefusalWithHint) {
        let inner = &self.client.inner;
        let group = &self.membership.group;
        inner.coordinator_refused(group, address, refusal);
    }

    fn leave_message(&self) -> MemberMessage {
        MemberMessage::Leave {
            keep_instance: self.membership.instance_id.is_some() && !self.shared.leaves_permanently(),
        }
    }

    fn on_event(&mut self, event: CoordinatorEvent, stream: &mut MemberStream) -> ControlFlow<StreamEnd> {
        match event {
            CoordinatorEvent::Joined {
                member_id,
                epoch,
                heartbeat_interval,
                session_timeout,
                lease,
            } => {
                self.contact.set_session_timeout(session_timeout);
                self.answered(lease);
                self.unreleased = None;
                self.outage = None;
                self.shared.set_join_error(None);
                tracing::info!(group = %self.membership.group, coordinator = %stream.address, epoch, "connected to the group coordinator");
                stream.heartbeat = Heartbeat::every(heartbeat_interval.min(lease::RENEWAL_INTERVAL));
                self.shared
                    .set_identity(|identity| identity.joined(member_id, epoch));
            }
            CoordinatorEvent::Assignment {
                version,
                epoch,
                partitions,
                unknown_topics,
            } => {
                self.shared.with_slots(|slots| {
                    slots.unknown_topic = unknown_topics.first().map(ToString::to_string);
                });
                if !unknown_topics.is_empty() {
                    let names: Vec<String> = unknown_topics.iter().map(ToString::to_string).collect();
                    tracing::warn!(
                        group = %self.membership.group,
                        unknown_topics = %names.join(", "),
                        "subscribed topics do not exist yet; the consumer will read them once they are \
                         created"
                    );
                }
                stream.revocations.assigned(version, &partitions);
                self.raise_epoch(epoch);
                self.publish_assignment(version, partitions);
            }
            CoordinatorEvent::Heartbeat { epoch, lease } => {
                self.answered(lease);
                self.raise_epoch(epoch);
            }
            CoordinatorEvent::Ended(refusal) => return ControlFlow::Break(self.ended(refusal, stream)),
        }
        ControlFlow::Continue(())
    }

    /// Renews the lease after a response.
    fn answered(&mut self, term: Option<Duration>) {
        self.contact.answered(term);
        self.shared.deliver_until(self.contact.lease.end());
        let (now, earlier) = (Instant::now(), self.late.take());
        if !self.contact.lease.holds(now) {
            self.late = Some(earlier.map_or(now, |late| late.start)..now);
        } else if std::mem::take(&mut self.is_paused) {
            tracing::info!(group = %self.membership.group, "the consumer still owns its partitions, and continues");
        }
    }

    /// Warns once if the lease has ended while the coordinator does not respond.
    fn warn_of_pause(&mut self) {
        let now = Instant::now();
        let is_due = self
            .contact
            .lease
            .end()
            .is_some_and(|end| end.max(self.next_warning) <= now);
        if is_due && !self.leaving && !std::mem::replace(&mut self.is_paused, true) {
            self.next_warning = now + WARNING_INTERVAL;
            tracing::warn!(
                "the consumer pauses until the coordinator of group {} responds, because its partitions may \
                 go to another member; check the connection and the cluster's health",
                self.membership.group
            );
        }
    }

    fn raise_epoch(&self, epoch: u32) {
        self.shared.set_identity(|identity| identity.raise_epoch(epoch));
    }

    fn publish_assignment(&self, version: u64, target: BTreeSet<AssignedPartition>) {
        let incarnation = self.shared.identity().incarnation;
        self.directives.send_replace(Directive {
            incarnation,
            stream: self.stream,
            version,
            target: Some(target),
        });
    }

    fn ended(&mut self, refusal: RefusalWithHint, stream: &MemberStream) -> StreamEnd {
        self.forget(&stream.address, &refusal);
        let group = &self.membership.group;
        let error = refusal.error.context(format!("group {group}"));
        match error.code() {
            Some(code) if is_removal(code) => StreamEnd::Lost(error),
            Some(ErrorCode::UnreleasedInstanceId) => {
                let since = *self.unreleased.get_or_insert_with(Instant::now);
                if since.elapsed() < INSTANCE_RELEASE_TIMEOUT {
                    StreamEnd::Broken(error)
                } else {
                    StreamEnd::Fatal(error)
                }
            }
            _ => broken_or_fatal(error),
        }
    }

    fn on_command(&mut self, command: Command, stream: &mut MemberStream) -> ControlFlow<StreamEnd> {
        let outgoing = match command {
            Command::Reconciled {
                stream: number,
                version,
                is_whole,
            } => {
                // Revoked is not needed if the stream was reopened since, because the new Join
                // already listed the owned partitions.
                if number != self.stream || !stream.revocations.reconciled(version, is_whole) {
                    return ControlFlow::Continue(());
                }
                let identity = self.shared.identity();
                MemberMessage::Revoked {
                    epoch: identity.epoch,
                    version,
                    owned: self.shared.with_slots(|slots| slots.owned(identity.incarnation)),
                }
            }
            Command::Leave => {
                self.leaving = true;
                self.leave_message()
            }
        };
        broken_if_failed(stream.send(outgoing))
    }

    fn beat(&mut self, stream: &mut MemberStream) -> ControlFlow<StreamEnd> {
        if self.leaving {
            return ControlFlow::Continue(());
        }
        self.contact.lease.heartbeat_sent(Instant::now());
        let epoch = self.shared.identity().epoch;
        broken_if_failed(stream.send(MemberMessage::Heartbeat { epoch }))
    }

    /// Returns the time at which `max_poll_interval` expires unless the application polls first.
    fn idle_by(&self) -> Option<Instant> {
        self.contact.lease.last_contact()?;
        Some(self.shared.idle_since() + self.membership.max_poll_interval)
    }

    async fn leave_if_idle(&mut self, stream: &mut MemberStream) -> ControlFlow<StreamEnd> {
        if self.idle_by().is_none_or(|by| by > Instant::now()) {
            return ControlFlow::Continue(());
        }
        if self.leaving || self.shared.assignment().is_empty() {
            // A member without partitions holds up no other member, so it may stay in the group
            // without polling.
            self.shared.reset_poll_timer();
            return ControlFlow::Continue(());
        }
        self.stop_reading();
        // Without this commit, an application that is always too slow would never advance.
        let committer = Committer::new(
            self.client.clone(),
            &self.membership.group,
            Arc::clone(&self.shared),
        );
        let _ = tokio::time::timeout(LAST_COMMIT_TIMEOUT, committer.commit_marked(None)).await;
        let why = idle(self.membership.max_poll_interval);
        self.shared.with_slots(|slots| {
            let is_lost = slots.by_id.values().any(|slot| slot.marks.has_uncommitted());
            slots.lost_marks = is_lost.then_some(why);
        });
        stream.leave().await;
        ControlFlow::Break(StreamEnd::Idle)
    }

    /// Leaves if leases keep arriving too late. Returns true if it did.
    ///
    /// The member stays if its own fetches fill the link, or if the coordinator's writes are slow.
    async fn leave_if_link_is_slow(&mut self, stream: &mut MemberStream) -> bool {
        let (shared, group) = (&self.shared, &self.membership.group);
        let late =
            (self.late).take_if(|late| late.end - late.start >= LATE_LIMIT && !shared.has_open_fetch());
        if late.is_none()
            || self.client.inner.link_failure(group, &stream.address).await != Some(ErrorKind::TimedOut)
        {
            return false;
        }
        self.stop_reading();
        stream.leave().await;
        true
    }

    /// Gives up all partitions without committing, because they may already belong to other
    /// members. The member then joins again as a new incarnation.
    ///
    /// `next` says in the log what the consumer does next.
    fn lose(&mut self, why: &Error, next: &str) {
        self.contact.lose();
        self.is_paused = false;
        self.shared.deliver_until(None);
        self.shared.set_identity(Identity::lose);
        let incarnation = self.shared.identity().incarnation;
        let count = self.stop_reading();
        let error = match why.code() {
            // The coordinator's advice to rejoin is for this library, not for the log's reader.
            Some(code) if is_removal(code) => why.fact(),
            _ => why.to_string(),
        };
        tracing::warn!(
            group = %self.membership.group,
            partitions = count,
            %error,
            "the consumer lost its {} and {next}",
            tidelog_types::plural(count, "assigned partition")
        );
        self.directives.send_replace(Directive {
            incarnation,
            stream: self.stream,
            version: 0,
            target: None,
        });
    }

    /// Stops record delivery at once, even while the reconciler is busy. Returns the number of
    /// partitions that were being read.
    fn stop_reading(&self) -> usize {
        self.shared.change(|slots| {
            let all: Vec<_> = slots.by_id.keys().copied().collect();
            for id in &all {
                slots.leave(*id);
            }
            all.len()
        })
    }

    /// Waits until the application polls for a record or closes the consumer.
    async fn wait_for_poll(&mut self) {
        let shared = Arc::clone(&self.shared);
        self.unless_closed(async {
            let (before, _) = shared.polls();
            loop {
                let progress = shared.progress();
                if shared.polls().0 > before {
                    return;
                }
                progress.await;
            }
        })
        .await;
        self.shared.with_slots(|slots| slots.lost_marks = None);
    }

    /// Stays out of the group for as long as the member could not hold a lease.
    async fn wait_for_fast_link(&mut self, address: &str) {
        let message = format!(
            "responses of the group coordinator at {address} arrive too late to renew a lease of {} s; check \
             the network",
            lease::TERM.as_secs()
        );
        let error = Error::new(ErrorKind::TimedOut, message);
        self.lose(&error, "will rejoin the group once its connection is faster");
        self.shared.set_join_error(Some(error));
        let (inner, group) = (Arc::clone(&self.client.inner), Arc::clone(&self.membership.group));
        self.unless_closed(inner.until_fast_link(&group, address)).await;
    }

    /// Waits for `event`, or until the application closes the consumer.
    async fn unless_closed(&mut self, event: impl Future<Output = ()>) {
        let mut event = std::pin::pin!(event);
        while !self.leaving {
            tokio::select! {
                () = &mut event => return,
                command = self.commands.recv() => self.leaving = matches!(command, None | Some(Command::Leave)),
            }
        }
    }
}

fn broken_if_failed(sent: Result<()>) -> ControlFlow<StreamEnd> {
    match sent {
        Ok(()) => ControlFlow::Continue(()),
        Err(error) => ControlFlow::Break(StreamEnd::Broken(error)),
    }
}

fn broken_or_fatal(error: Error) -> StreamEnd {
    if error.is_retriable() {
        StreamEnd::Broken(error)
    } else {
        StreamEnd::Fatal(error)
    }
}

fn session_expired(shared: &Shared) -> Error {
    let mut message = "the group coordinator did not respond within the session timeout".to_owned();
    if let Some(error) = shared.join_error() {
        message = format!("{message}; last error: {error}");
    }
    Error::new(ErrorKind::TimedOut, message)
}

fn idle(interval: Duration) -> Error {
    let message = format!(
        "the application did not poll within max_poll_interval ({} ms); check whether it is blocked, or \
         raise the interval",
        interval.as_millis()
    );
    Error::new(ErrorKind::TimedOut, message)
}
