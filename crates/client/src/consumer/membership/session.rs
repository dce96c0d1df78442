//! The session task. It keeps a stream to the coordinator open for as long as the member exists.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::ErrorCode;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::stream::{Heartbeat, JOIN_TIMEOUT, MemberStream};
use super::{Command, Directive, Membership};
use crate::client::Client;
use crate::consumer::broker_stream::sleep_until;
use crate::consumer::shared::Shared;
use crate::error::{Error, ErrorKind, Result};
use crate::reachability::Outage;
use crate::wire::Refused;
use crate::wire::session::{Assigned, Heard, JoinAsk, Said};

/// Time for which a join waits for an instance id that another process still holds. After a process
/// is killed, it takes a moment to detect its broken connection.
const RELEASED_WITHIN: Duration = Duration::from_secs(15);
/// The member looks up its coordinator again after 1/`RESPONSE_TIMEOUT_DIVISOR` of the session
/// timeout without a response.
const ANSWER_SHARE: u32 = 3;

/// The reason why a stream ended. Some reasons also end the member's incarnation.
#[derive(Debug)]
enum Over {
    /// The member left.
    Left,
    /// The stream broke. The member keeps its partitions and resumes.
    Broken(Error),
    /// The coordinator removed the member, or must have done so because the session timeout expired
    /// without a response.
    Lost(Error),
    /// The member left because the application did not poll within `max_poll_interval`.
    Idle,
    /// The consumer must end: joining again would fail, too.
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
    /// The last time at which the coordinator is known to have received a message from this member,
    /// and the session timeout. `None` while not a member.
    heard: Option<(Instant, Duration)>,
    leaving: bool,
    /// The time at which joining began to wait for the instance id to be released.
    unreleased: Option<Instant>,
    /// The current outage, while there is no stream.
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
            heard: None,
            leaving: false,
            unreleased: None,
            outage: None,
        }
    }

    /// Runs until the member leaves or fails permanently.
    pub(crate) async fn run(mut self) {
        let mut pauses = crate::backoff::delays();
        loop {
            let heard_before = self.heard;
            match self.live().await {
                Over::Left => return,
                Over::Fatal(error) => {
                    self.lose(&error);
                    self.shared.end(error);
                    return;
                }
                Over::Broken(error) => {
                    tracing::info!(group = %self.membership.group, %error, "the member has no stream to its coordinator: it tries to resume");
                    self.no_stream(&error);
                }
                Over::Lost(error) => {
                    self.lose(&error);
                    self.no_stream(&error);
                }
                Over::Idle => {
                    self.lose(&idle(self.membership.max_poll_interval));
                    self.called().await;
                }
            }
            // Without a membership there is nothing to leave.
            if self.leaving && self.heard.is_none() {
                return;
            }
            if self.heard != heard_before {
                pauses = crate::backoff::delays();
            }
            let pause = pauses.next().unwrap_or(crate::backoff::LONGEST);
            tokio::time::sleep(pause).await;
        }
    }

    /// Records why there is no stream, and logs a warning once a minute while the outage lasts.
    fn no_stream(&mut self, error: &Error) {
        self.shared.note_trouble(Some(error.clone()));
        let now = Instant::now();
        if let Some(lasts) = self.outage.get_or_insert_with(|| Outage::new(now)).is_due(now) {
            let group = &self.membership.group;
            tracing::warn!(
                "the member of group {group} has had no stream to its coordinator for {} s: {error}; it goes on trying",
                lasts.as_secs()
            );
        }
    }

    /// Returns the time at which the session expires unless the coordinator responds first.
    fn silence(&self) -> Option<Instant> {
        self.heard.map(|(at, patience)| at + patience)
    }

    /// Opens a stream and serves it until it ends.
    async fn live(&mut self) -> Over {
        let silence = self.silence();
        let shared = Arc::clone(&self.shared);
        let opened = tokio::select! {
            opened = self.open() => opened,
            () = sleep_until(silence) => Err(Over::Lost(silent(&shared))),
        };
        let mut stream = match opened {
            Ok(stream) => stream,
            Err(over) => return over,
        };
        let over = self.serve(&mut stream).await;
        if let Over::Broken(error) = &over
            && error.is_lost_connection()
        {
            self.forget(&stream.address, &Refused::new(error.clone()));
        }
        over
    }

    async fn serve(&mut self, stream: &mut MemberStream) -> Over {
        let of = |kind, what: &str| Error::new(kind, format!("the coordinator at {} {what}", stream.address));
        let no_answer = of(ErrorKind::TimedOut, "does not answer");
        let no_word = of(ErrorKind::Unreachable, "ended the stream");
        loop {
            let patience = self
                .heard
                .map_or(JOIN_TIMEOUT, |(_, session)| session / ANSWER_SHARE);
            let answer_by = stream.unanswered_since().map(|sent| sent + patience);
            let idle_by = self.idle_by();
            let silence = self.silence();
            let over = tokio::select! {
                event = stream.events.next() => match event {
                    Ok(Some(event)) => self.hear(event, stream),
                    Ok(None) if self.leaving => ControlFlow::Break(Over::Left),
                    Ok(None) => ControlFlow::Break(Over::Broken(no_word.clone())),
                    Err(error) => ControlFlow::Break(Over::Broken(error.context(&stream.address))),
                },
                Some(command) = self.commands.recv() => self.obey(command, stream),
                () = stream.heartbeat.is_due() => self.beat(stream),
                () = sleep_until(answer_by) => ControlFlow::Break(Over::Broken(no_answer.clone())),
                () = sleep_until(idle_by) => self.leave_if_idle(stream).await,
                () = sleep_until(silence) => ControlFlow::Break(Over::Lost(silent(&self.shared))),
            };
            if let ControlFlow::Break(over) = over {
                return over;
            }
        }
    }

    async fn open(&mut self) -> Result<MemberStream, Over> {
        let inner = &self.client.inner;
        let found = inner
            .coordinators
            .channel(inner, &self.membership.group, JOIN_TIMEOUT);
        let (address, channel) = found.await.map_err(broken_or_fatal)?;
        let identity = self.shared.identity();
        let owned = match identity.epoch {
            0 => BTreeSet::new(),
            _ => self.shared.look(|slots| slots.owned(identity.life)),
        };
        let join = JoinAsk {
            group: self.membership.group.to_string(),
            member_id: identity.member_id,
            epoch: identity.epoch,
            instance_id: self.membership.instance_id.clone(),
            subscription: self.membership.subscription.clone(),
            owned,
            client_id: self.client.client_id().to_owned(),
            max_poll_interval: self.membership.max_poll_interval,
        };
        let farewell = self.leaving.then(|| self.farewell());
        match MemberStream::open(address.clone(), channel, join, farewell).await {
            Ok(stream) => {
                self.stream += 1;
                Ok(stream)
            }
            Err(error) => {
                self.forget(&address, &Refused::new(error.clone()));
                Err(broken_or_fatal(error.context(&address)))
            }
        }
    }

    /// Forgets a coordinator that did not respond, or that does not coordinate the group.
    fn forget(&self, address: &str, refusal: &Refused) {
        let inner = &self.client.inner;
        let group = &self.membership.group;
        inner.coordinators.refused(inner, group, address, refusal);
    }

    fn farewell(&self) -> Said {
        Said::Leave {
            keep_instance: self.membership.instance_id.is_some() && !self.shared.leaves_for_good(),
        }
    }

    fn hear(&mut self, event: Heard, stream: &mut MemberStream) -> ControlFlow<Over> {
        match event {
            Heard::Joined {
                member_id,
                epoch,
                heartbeat_interval,
                session_timeout,
            } => {
                self.answered(stream, session_timeout);
                self.unreleased = None;
                self.outage = None;
                self.shared.note_trouble(None);
                tracing::info!(group = %self.membership.group, coordinator = %stream.address, epoch, "the member has a stream to its coordinator");
                stream.heartbeat = Heartbeat::every(heartbeat_interval);
                self.shared.set_identity(|identity| {
                    identity.member_id = member_id;
                    identity.epoch = epoch;
                });
            }
            Heard::Assignment {
                version,
                epoch,
                partitions,
                unknown_topics,
            } => {
                if !unknown_topics.is_empty() {
                    tracing::warn!(group = %self.membership.group, ?unknown_topics, "subscribed topics do not exist yet");
                }
                stream.owed.assigned(version, &partitions);
                self.raise_epoch(epoch);
                self.direct(version, partitions);
            }
            Heard::Heartbeat { epoch } => {
                let patience = self.heard.map_or(JOIN_TIMEOUT, |(_, patience)| patience);
                self.answered(stream, patience);
                self.raise_epoch(epoch);
            }
            Heard::Ended(refusal) => return ControlFlow::Break(self.ended(refusal, stream)),
        }
        ControlFlow::Continue(())
    }

    /// Records a response. The coordinator renewed the session when it read the matching request,
    /// so the request's send time is a safe estimate of the last contact.
    fn answered(&mut self, stream: &mut MemberStream, patience: Duration) {
        if let Some(sent) = stream.answered() {
            self.heard = Some((sent, patience));
        }
    }

    fn raise_epoch(&self, epoch: u32) {
        self.shared
            .set_identity(|identity| identity.epoch = identity.epoch.max(epoch));
    }

    fn direct(&self, version: u64, target: BTreeSet<Assigned>) {
        let life = self.shared.identity().life;
        self.directives.send_replace(Directive {
            life,
            stream: self.stream,
            version,
            target: Some(target),
        });
    }

    fn ended(&mut self, refusal: Refused, stream: &MemberStream) -> Over {
        self.forget(&stream.address, &refusal);
        let group = &self.membership.group;
        let error = refusal.error.context(format!("group {group}"));
        match error.code() {
            Some(ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId) => Over::Lost(error),
            Some(ErrorCode::UnreleasedInstanceId) => {
                let since = *self.unreleased.get_or_insert_with(Instant::now);
                if since.elapsed() < RELEASED_WITHIN {
                    Over::Broken(error)
                } else {
                    Over::Fatal(error)
                }
            }
            _ => broken_or_fatal(error),
        }
    }

    fn obey(&mut self, command: Command, stream: &mut MemberStream) -> ControlFlow<Over> {
        let said = match command {
            Command::Reconciled {
                stream: number,
                version,
            } => {
                // On a new stream the Join has already listed the owned partitions.
                if number != self.stream || !stream.owed.reconciled(version) {
                    return ControlFlow::Continue(());
                }
                let identity = self.shared.identity();
                Said::Revoked {
                    epoch: identity.epoch,
                    version,
                    owned: self.shared.look(|slots| slots.owned(identity.life)),
                }
            }
            Command::Leave => {
                self.leaving = true;
                self.farewell()
            }
        };
        broken_if_failed(stream.say(said))
    }

    fn beat(&mut self, stream: &mut MemberStream) -> ControlFlow<Over> {
        if self.leaving {
            return ControlFlow::Continue(());
        }
        broken_if_failed(stream.beat(self.shared.identity().epoch))
    }

    /// Returns the time at which `max_poll_interval` expires unless the application polls first.
    fn idle_by(&self) -> Option<Instant> {
        self.heard?;
        let since = self.shared.idle_since().unwrap_or_else(Instant::now);
        Some(since + self.membership.max_poll_interval)
    }

    async fn leave_if_idle(&mut self, stream: &mut MemberStream) -> ControlFlow<Over> {
        let is_over = self.idle_by().is_some_and(|by| by <= Instant::now());
        if !is_over || self.leaving || self.shared.assignment().is_empty() {
            // A member without partitions blocks no other member, so it may stay.
            self.shared.polled_now();
            return ControlFlow::Continue(());
        }
        self.stop_reading();
        stream.leave().await;
        ControlFlow::Break(Over::Idle)
    }

    /// Starts a new incarnation. The partitions that this member owned may already belong to other
    /// members.
    fn lose(&mut self, why: &Error) {
        self.heard = None;
        let mut life = 0;
        self.shared.set_identity(|identity| {
            identity.life += 1;
            identity.epoch = 0;
            life = identity.life;
        });
        let count = self.stop_reading();
        tracing::warn!(group = %self.membership.group, error = %why, partitions = count, "the member lost its partitions");
        self.directives.send_replace(Directive {
            life,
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
    async fn called(&mut self) {
        loop {
            let shared = Arc::clone(&self.shared);
            let progress = shared.progress();
            if shared.idle_since().is_none() {
                return;
            }
            tokio::select! {
                () = progress => {}
                command = self.commands.recv() => {
                    if matches!(command, None | Some(Command::Leave)) {
                        self.leaving = true;
                        return;
                    }
                }
            }
        }
    }
}

fn broken_if_failed(sent: Result<()>) -> ControlFlow<Over> {
    match sent {
        Ok(()) => ControlFlow::Continue(()),
        Err(error) => ControlFlow::Break(Over::Broken(error)),
    }
}

fn broken_or_fatal(error: Error) -> Over {
    if error.is_retriable() {
        Over::Broken(error)
    } else {
        Over::Fatal(error)
    }
}

fn silent(shared: &Shared) -> Error {
    let mut message =
        "the coordinator was not heard of for the session timeout: it has removed this member by now"
            .to_owned();
    if let Some(error) = shared.trouble() {
        message = format!("{message}; the last failure: {error}");
    }
    Error::new(ErrorKind::TimedOut, message)
}

fn idle(interval: Duration) -> Error {
    let message = format!(
        "the application called for no record for max_poll_interval ({} ms): the member left the group",
        interval.as_millis()
    );
    Error::new(ErrorKind::TimedOut, message)
}
