//! Proposing commands: to the local Raft if this broker leads, else forwarded to the leader.
//!
//! A client's command is authorized by the broker that received it, whose metadata may be old. The
//! proposal therefore names the index at which it was authorized. If users or rules have changed
//! since, the leader does not append it, and the broker catches up and authorizes it again.

use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use thiserror::Error;
use tidelog_cluster::ClusterImage;
use tidelog_cluster::{Command, FeatureLevel, MetadataIndex, Outcome, Proposal, level, proposer, retirement};
use tidelog_fair::Party;
use tidelog_proto::internal::v1 as pb;
use tidelog_proto::internal::v1::metadata_client::MetadataClient;
use tidelog_proto::internal::v1::propose_response::Result as Proposed;
use tidelog_types::advice::HasAdvice;
use tidelog_types::sickness::Symptom;
use tidelog_types::{BrokerId, ErrorCode, Refusal};
use tokio::time::Instant;

use crate::codec::{command, outcome};
use crate::handle::Metadata;
use crate::membership::other_nodes;
use crate::node_id::RaftNodeId;
use crate::peer::{Lane, is_refused};
use crate::raft::Raft;
use crate::raft_types::EncodedCommand;
use crate::security_gate::Place;

/// Maximum timeout of a proposal.
pub const MAX_PROPOSE_TIMEOUT: Duration = Duration::from_mins(1);
/// Maximum size of an encoded command, in bytes. The largest useful commands, a topic with its
/// configs or a registration with its listeners, are far smaller. A command refused for its size
/// costs no sync and no replication.
pub const MAX_COMMAND_BYTES: usize = 256 * 1024;
/// Maximum size of a command with a schema, which has its text and its descriptor.
const MAX_SCHEMA_COMMAND_BYTES: usize = MAX_COMMAND_BYTES + 2 * tidelog_types::schema::MAX_SCHEMA_BYTES;
/// Delay before a proposal that the leader did not accept is retried, unless the leader changes
/// first.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Timeout of each attempt when several possible leaders are tried in turn.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum wait for this broker to apply a security change, and for the leader to apply its log.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);

/// Checks a client's login and rights against this broker's current metadata.
pub type Authorize<'a> = &'a (dyn Fn() -> Result<(), Refusal> + Sync);

/// Error for a proposal without an outcome. Retrying is always safe, because every command is a
/// compare-and-set.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ProposeError {
    /// No leader accepted the command in time. It is not in the log.
    #[error(
        "no metadata leader (controller) was available within {0:.1?}, so nothing was changed; {advice}",
        advice = self.advice()
    )]
    NoLeader(Duration),
    /// The command may be in the log, and may be applied later.
    #[error("cannot confirm whether the metadata change was applied: {0}")]
    Indeterminate(String),
    /// This broker's metadata stopped.
    #[error("the broker's metadata service stopped: {reason}", reason = crate::raft_types::stop_reason(.0))]
    Stopped(String),
}

impl HasAdvice for ProposeError {
    fn advice(&self) -> &str {
        match self {
            Self::NoLeader(_) => "check that a majority of the voters is running, then try again",
            Self::Indeterminate(_) | Self::Stopped(_) => "",
        }
    }
}

impl ProposeError {
    /// True if a retry on this broker may succeed.
    pub const fn is_retriable(&self) -> bool {
        !matches!(self, Self::Stopped(_))
    }
}

/// Result of a proposal attempt at one broker.
pub(crate) enum LocalProposal {
    Applied(Outcome),
    NotLeader,
    /// The command was authorized before the security change at this index, and was not appended.
    SecurityChanged(MetadataIndex),
    Indeterminate(String),
    Stopped(String),
}

impl LocalProposal {
    fn timed_out(timeout: Duration) -> Self {
        Self::Indeterminate(format!("timed out after {timeout:?}"))
    }
}

/// Returns the part of a timeout for which a command waits for its turn. A command that began in
/// the last moment would time out, and have an unknown outcome.
fn turn_wait(timeout: Duration) -> Duration {
    timeout * 3 / 4
}

impl Metadata {
    /// Proposes a command and waits until the metadata leader has applied it. This broker's own
    /// image may follow a moment later. Use [`Metadata::wait_for_index`] to wait for it.
    ///
    /// The command may be applied even if the future is dropped.
    pub async fn propose<A>(
        &self,
        proposal: impl Into<Proposal<A>>,
        timeout: Duration,
    ) -> Result<Outcome<A>, ProposeError> {
        self.propose_authorized(proposal.into(), &Party::Brokers, None, timeout)
            .await
    }

    /// Like [`Self::propose`], for a client's command. It is appended only if `authorize` passes on
    /// metadata that has every security change of the leader's log. Otherwise its outcome is the
    /// refusal of `authorize`, or NOT_CONTROLLER if this broker does not catch up, or if the
    /// party's turn does not come in time.
    pub async fn propose_authorized<A>(
        &self,
        proposal: Proposal<A>,
        party: &Party,
        authorize: Option<Authorize<'_>>,
        timeout: Duration,
    ) -> Result<Outcome<A>, ProposeError> {
        let outcome = self
            .decided(proposal.command(), party, authorize, timeout)
            .await?;
        self.shortages().count(&outcome);
        proposal.read(outcome).ok_or_else(|| {
            let why = "the metadata leader sent an unexpected response; check that all brokers run the same \
                 version";
            ProposeError::Indeterminate(why.to_owned())
        })
    }

    /// Waits until `broker` has applied `index`. Returns `false` if it does not confirm that within
    /// `timeout`.
    pub async fn wait_for_index_at(&self, broker: BrokerId, index: MetadataIndex, timeout: Duration) -> bool {
        let confirmed = async {
            if broker == self.broker() {
                return Some(self.wait_for_index(index).await);
            }
            let mut client = MetadataClient::new(self.peers().channel(broker, Lane::Control).ok()?);
            let request = pb::AwaitAppliedRequest {
                index: index.0,
                timeout_ms: timeout.as_millis() as u32,
            };
            Some(client.await_applied(request).await.ok()?.into_inner().applied)
        };
        tokio::time::timeout(timeout, confirmed).await == Ok(Some(true))
    }

    /// Asks another broker for the index that it has applied. The caller must limit the wait.
    pub async fn applied_index_at(&self, broker: BrokerId) -> Option<MetadataIndex> {
        let mut client = MetadataClient::new(self.peers().channel(broker, Lane::Control).ok()?);
        let response = client
            .await_applied(pb::AwaitAppliedRequest::default())
            .await
            .ok()?;
        Some(MetadataIndex(response.into_inner().index))
    }

    /// Waits for this broker and every unfenced one to apply `index`. Returns those that do not
    /// confirm it within `timeout`.
    pub async fn spread(&self, index: MetadataIndex, timeout: Duration) -> Vec<BrokerId> {
        let image = self.image();
        let live = image
            .brokers
            .values()
            .filter(|broker| !broker.fenced || broker.id == self.broker());
        let waits = live.map(|broker| self.lags(broker.id, index, timeout));
        futures::future::join_all(waits)
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    async fn lags(&self, broker: BrokerId, index: MetadataIndex, timeout: Duration) -> Option<BrokerId> {
        (!self.wait_for_index_at(broker, index, timeout).await).then_some(broker)
    }

    /// Forwards a command to each of the other voters in turn, until it reaches the leader and gets
    /// an outcome. This needs no local disk, so it works on a broker whose disk hangs and that
    /// therefore cannot learn who the leader is.
    pub async fn propose_elsewhere(
        &self,
        command: &Command,
        timeout: Duration,
    ) -> Result<Outcome, ProposeError> {
        let deadline = Instant::now() + timeout;
        loop {
            for voter in self.voters().into_iter().filter(|voter| *voter != self.broker()) {
                let answer = self.forward(voter, command, None, ATTEMPT_TIMEOUT).await;
                if let LocalProposal::Applied(outcome) = answer {
                    return Ok(outcome);
                }
            }
            if Instant::now() >= deadline {
                return Err(ProposeError::NoLeader(timeout));
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn decided(
        &self,
        command: &Command,
        party: &Party,
        authorize: Option<Authorize<'_>>,
        timeout: Duration,
    ) -> Result<Outcome, ProposeError> {
        let timeout = timeout.min(MAX_PROPOSE_TIMEOUT);
        let deadline = Instant::now() + timeout;
        if let Some(refused) = self.refuse_too_large(command, command::to_bytes(command).len()) {
            return Ok(refused);
        }
        let pool = self.turns();
        let _turn = if proposer::is_for_clients(command) {
            match tokio::time::timeout(turn_wait(timeout), pool.take(party, 1)).await {
                Ok(turn) => Some(turn),
                Err(_) if self.leader().is_none() => return Err(ProposeError::NoLeader(turn_wait(timeout))),
                Err(_) => {
                    let full = pool.full(party).refusal(ErrorCode::NotController);
                    return Ok(self.refused(full.with_advice("retry, with fewer changes at once")));
                }
            }
        } else {
            None
        };
        let mut leaders = self.leader_watch();
        let mut min_rest = Duration::ZERO;
        loop {
            let rest = deadline.saturating_duration_since(Instant::now());
            if rest <= min_rest {
                return Err(ProposeError::NoLeader(timeout));
            }
            let leader = leaders.borrow_and_update().map(|leader| leader.broker);
            let authorized_at = authorize.map(|_| self.applied_index());
            if let Some(Err(refusal)) = authorize.map(|authorize| authorize()) {
                return Ok(self.refused(refusal));
            }
            let tried = match leader {
                Some(broker) if broker == self.broker() => {
                    self.propose_here(command, authorized_at, rest).await
                }
                Some(broker) => tokio::select! {
                    tried = self.forward(broker, command, authorized_at, rest) => tried,
                    () = self.is_deposed(broker) => LocalProposal::Indeterminate(format!(
                        "broker {broker} did not respond, and is no longer the metadata leader"
                    )),
                },
                None => LocalProposal::NotLeader,
            };
            match tried {
                LocalProposal::Applied(outcome) => return Ok(outcome),
                LocalProposal::Indeterminate(why) => return Err(ProposeError::Indeterminate(why)),
                LocalProposal::Stopped(why) => return Err(ProposeError::Stopped(why)),
                LocalProposal::SecurityChanged(index) => {
                    if !self
                        .catches_up(index, deadline.saturating_duration_since(Instant::now()))
                        .await
                    {
                        let text = "the contacted broker's metadata is out of date, so nothing was changed";
                        return Ok(self.refused(
                            Refusal::new(ErrorCode::NotController, text)
                                .with_advice("try again, or use another broker"),
                        ));
                    }
                }
                LocalProposal::NotLeader => {
                    // A retry in the last moment would time out, and turn "nothing was changed"
                    // into an unknown outcome.
                    min_rest = RETRY_PAUSE;
                    let pause = RETRY_PAUSE.min(deadline.saturating_duration_since(Instant::now()));
                    let _ = tokio::time::timeout(pause, leaders.changed()).await;
                }
            }
        }
    }

    /// Waits until another broker leads, and `leader` has had the time to say so.
    async fn is_deposed(&self, leader: BrokerId) {
        let mut leaders = self.leader_watch();
        let _ = leaders
            .wait_for(|now| now.is_some_and(|now| now.broker != leader))
            .await;
        let mut images = self.subscribe();
        let is_silent = |image: &Arc<ClusterImage>| {
            image
                .sickness(leader)
                .is_some_and(|sickness| sickness.symptom == Symptom::Silence)
        };
        drop(tokio::time::timeout(ATTEMPT_TIMEOUT, images.wait_for(is_silent)).await);
    }

    /// Returns the outcome of a command that was refused without being appended.
    fn refused(&self, refusal: Refusal) -> Outcome {
        Outcome {
            index: self.applied_index(),
            result: Err(refusal),
        }
    }

    /// Waits briefly for this broker to apply `index`, and returns whether it did.
    async fn catches_up(&self, index: MetadataIndex, timeout: Duration) -> bool {
        let applied = tokio::time::timeout(timeout.min(CATCH_UP_TIMEOUT), self.wait_for_index(index));
        applied.await == Ok(true)
    }

    /// Returns the result at the leader, unless the security metadata is known not to have changed
    /// after `authorized_at`.
    async fn refuse_if_stale(
        &self,
        authorized_at: MetadataIndex,
        timeout: Duration,
    ) -> Option<LocalProposal> {
        // A new leader may not yet have applied what its predecessor acknowledged.
        let last = self
            .raft()
            .metrics()
            .borrow_watched()
            .last_log_index
            .unwrap_or_default();
        if !self.catches_up(MetadataIndex(last), timeout).await {
            return Some(LocalProposal::NotLeader);
        }
        let changed = self.security_changed_at();
        (changed > authorized_at).then_some(LocalProposal::SecurityChanged(changed))
    }

    /// Returns a refusal if a command of this size is too large for the log.
    fn refuse_too_large(&self, command: &Command, bytes: usize) -> Option<Outcome> {
        let max_bytes = match command {
            Command::AlterSchemas(_) => MAX_SCHEMA_COMMAND_BYTES,
            _ => MAX_COMMAND_BYTES,
        };
        (bytes > max_bytes).then(|| Outcome {
            index: self.applied_index(),
            result: Err(Refusal::new(
                ErrorCode::InvalidRequest,
                format!("the metadata change has {bytes} bytes, but at most {max_bytes} are allowed"),
            )
            .with_advice("split the request")),
        })
    }

    /// Returns a refusal if this broker is the metadata leader, and `command` registers a broker
    /// with a data directory that has been replaced or removed.
    fn refuse_replaced(&self, command: &Command) -> Option<Outcome> {
        let Command::RegisterBroker(register) = command else {
            return None;
        };
        let node = RaftNodeId::new(register.broker, register.directory);
        let (is_stranger, has_successor) = {
            let metrics = self.raft().metrics();
            let metrics = metrics.borrow_watched();
            let membership = metrics.membership_config.membership();
            let is_stranger = metrics.state == ServerState::Leader && membership.get_node(&node.0).is_none();
            (is_stranger, !other_nodes(membership, node).is_empty())
        };
        // The image has only the last directory of a removed broker.
        if is_stranger && self.image().removed_brokers.contains_key(&register.broker) {
            return Some(self.refused(retirement::refusal(register.broker)));
        }
        (is_stranger && has_successor).then(|| Outcome {
            index: self.applied_index(),
            result: Err(Refusal::new(
                ErrorCode::InvalidRequest,
                format!(
                    "the cluster knows broker {} by a different data directory than its current one \
                     (directory id {})",
                    register.broker, register.directory
                ),
            )
            .with_advice("start the broker on its previous directory, or on an empty one")),
        })
    }

    /// Returns a refusal if not every broker understands `command`.
    fn refuse_level(&self, command: &Command) -> Option<Outcome> {
        let checked = level::check_proposal(&self.image(), &self.supported_levels(), command);
        checked.err().map(|refusal| self.refused(refusal))
    }

    /// Returns the refusal for a command that the metadata leader could not decode.
    fn refused_by_old_leader(&self, leader: BrokerId) -> Outcome {
        let text = format!(
            "the metadata leader, broker {leader}, runs an older version that does not support this request"
        );
        self.refused(Refusal::new(ErrorCode::UnsupportedVersion, text).with_advice("upgrade it, then retry"))
    }

    /// Proposes to the local Raft, if this broker leads.
    pub(crate) async fn propose_here(
        &self,
        command: &Command,
        authorized_at: Option<MetadataIndex>,
        timeout: Duration,
    ) -> LocalProposal {
        let bytes = EncodedCommand(command::to_bytes(command));
        // Check the size here too, because a forwarded command may not have been checked by its
        // sender.
        if let Some(refused) = self.refuse_too_large(command, bytes.0.len()) {
            return LocalProposal::Applied(refused);
        }
        if let Some(refused) = self.refuse_replaced(command) {
            return LocalProposal::Applied(refused);
        }
        let deadline = Instant::now() + timeout;
        if self.leadership().is_resigning() || !self.is_leader() {
            return LocalProposal::NotLeader;
        }
        let (gate, turn_by) = (self.gate(), Instant::now() + turn_wait(timeout));
        let changes_security = matches!(command, Command::AlterSecurity(_));
        let place = if changes_security || authorized_at.is_some() {
            match tokio::time::timeout_at(turn_by, gate.enter(&bytes.0, changes_security)).await {
                Ok(place) => Some(place),
                Err(_) => return LocalProposal::NotLeader,
            }
        } else {
            None
        };
        let rest = deadline.saturating_duration_since(Instant::now());
        if let Some(authorized_at) = authorized_at
            && let Some(stale) = self.refuse_if_stale(authorized_at, rest).await
        {
            if let (LocalProposal::SecurityChanged(_), Some(place)) = (&stale, place) {
                gate.keep(&bytes.0, place);
            }
            return stale;
        }
        if let Some(refused) = self.refuse_level(command) {
            return LocalProposal::Applied(refused);
        }
        // In a task of its own, the command keeps its place even if its caller leaves.
        let writing = tokio::spawn(Self::write(self.raft().clone(), bytes, place));
        match tokio::time::timeout_at(deadline, writing).await {
            Ok(Ok(result)) => result,
            Ok(Err(error)) => LocalProposal::Indeterminate(error.to_string()),
            Err(_) => LocalProposal::timed_out(timeout),
        }
    }

    async fn write(raft: Raft, command: EncodedCommand, _place: Option<Place>) -> LocalProposal {
        match tokio::time::timeout(MAX_PROPOSE_TIMEOUT, raft.client_write(command)).await {
            Err(_) => LocalProposal::timed_out(MAX_PROPOSE_TIMEOUT),
            Ok(Ok(written)) => match outcome::from_bytes(&written.data.0) {
                Ok(outcome) => LocalProposal::Applied(outcome),
                Err(error) => LocalProposal::Indeterminate(error.to_string()),
            },
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => LocalProposal::NotLeader,
            Ok(Err(RaftError::APIError(_))) => {
                LocalProposal::Indeterminate("the metadata leader has changed meanwhile".to_owned())
            }
            Ok(Err(error)) => LocalProposal::Stopped(error.to_string()),
        }
    }

    async fn forward(
        &self,
        to: BrokerId,
        command: &Command,
        authorized_at: Option<MetadataIndex>,
        timeout: Duration,
    ) -> LocalProposal {
        let channel = match self.peers().channel(to, Lane::Control) {
            Ok(channel) => channel,
            Err(error) => {
                tracing::debug!(
                    %error,
                    "cannot forward a metadata change to the metadata leader, broker {to}"
                );
                return LocalProposal::NotLeader;
            }
        };
        let request = pb::ProposeRequest {
            command: Some(command::to_message(command)),
            authorized_at: authorized_at.map(|index| index.0),
            timeout_ms: timeout.as_millis() as u32,
        };
        let mut client = MetadataClient::new(channel);
        let answer = match tokio::time::timeout(timeout, client.propose(request)).await {
            Err(_) => {
                return LocalProposal::Indeterminate(format!(
                    "broker {to} did not respond within {timeout:.1?}"
                ));
            }
            // The connection or the request was refused before processing, so nothing was done.
            Ok(Err(status)) if is_refused(&status) || status.code() == tonic::Code::FailedPrecondition => {
                return LocalProposal::NotLeader;
            }
            Ok(Err(status))
                if status.code() == tonic::Code::InvalidArgument
                    && level::level_of(command) > FeatureLevel::FIRST =>
            {
                return LocalProposal::Applied(self.refused_by_old_leader(to));
            }
            Ok(Err(status)) => {
                return LocalProposal::Indeterminate(format!(
                    "broker {to} responded with an error: {}",
                    status.message()
                ));
            }
            Ok(Ok(answer)) => answer.into_inner().result,
        };
        match answer {
            Some(Proposed::Outcome(message)) => match outcome::from_message(message) {
                Ok(outcome) => LocalProposal::Applied(outcome),
                Err(error) => LocalProposal::Indeterminate(error.to_string()),
            },
            Some(Proposed::SecurityChangedAt(index)) => LocalProposal::SecurityChanged(MetadataIndex(index)),
            Some(Proposed::NotLeader(_)) => LocalProposal::NotLeader,
            Some(Proposed::Indeterminate(why)) => LocalProposal::Indeterminate(why.message),
            None => LocalProposal::Indeterminate(format!("broker {to} sent an empty response")),
        }
    }
}
