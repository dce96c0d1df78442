//! Changes and lists users, credentials, rules, quotas and revoked certificates.
//!
//! This works in every security mode, so that an open cluster can be prepared. The module
//! [`requests`] turns an operator's requests into edits of the metadata.

mod bindings;
pub mod requests;
pub mod rights;

use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::command::AlterSecurity;
use tidelog_cluster::security::{Digest, Edit, MAX_EDITS, Operation, SecurityImage, Token, User};
use tidelog_cluster::{MetadataIndex, proposal};
use tidelog_fair::Cpu;
use tidelog_metadata::{Authorize, Metadata};
use tidelog_types::{BrokerId, ErrorCode, Refusal, UserName};
use tokio::time::Instant;

use super::change::MAX_SPREAD_WAIT;
use crate::clock::WallClock;
use crate::service::access::authorizer::{Authorizer, RefusedCall, SecurityMode};
use crate::service::audit::Deed;
use crate::service::change::{refusal_in, refused_proposal};
use crate::service::login::credentials::{self, Secret};
use crate::service::login::derived::is_derived;
use crate::service::login::{Login, PasswordHash};
use crate::service::{Caller, DecodeResult, MAX_CHANGE_WAIT};

/// Maximum wait for this broker to learn the newest changes.
const MAX_CATCH_UP_WAIT: Duration = Duration::from_secs(5);

/// Lifetime of the token of a console login, and the most such tokens of one user.
const LOGIN_LIFETIME: Duration = Duration::from_hours(12);
const MAX_LOGINS: usize = 16;

/// Serves clients' requests to list and change the security metadata. Cheap to clone.
#[derive(Clone)]
pub struct SecurityService {
    metadata: Metadata,
    authorizer: Arc<Authorizer>,
    clock: WallClock,
    cpu: Cpu,
}

/// A part of the security metadata that has its own rights.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Users, tokens, access keys, rules and revoked certificates.
    Access,
    Quotas,
}

/// Proof that a caller may change one scope. A handler obtains it before it decodes any value.
#[derive(Clone, Copy)]
pub struct Editor<'a> {
    service: &'a SecurityService,
    caller: &'a Caller,
    /// The rights on the cluster that the changes need.
    needs: &'static [Operation],
}

/// A committed change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receipt {
    pub index: MetadataIndex,
    /// Live brokers that did not confirm the change in time.
    pub lagging: Vec<BrokerId>,
}

impl SecurityService {
    /// Creates the service of one broker.
    pub fn new(metadata: Metadata, authorizer: Arc<Authorizer>, clock: WallClock, cpu: Cpu) -> Self {
        Self {
            metadata,
            authorizer,
            clock,
            cpu,
        }
    }

    /// True if this broker has no logins, and therefore applies no rules.
    pub fn is_open(&self) -> bool {
        self.authorizer.settings.mode == SecurityMode::Open
    }

    /// Returns the time by which tokens expire, in milliseconds since 1970.
    pub fn now_ms(&self) -> i64 {
        self.clock.stamp_ms()
    }

    /// Returns the security metadata, if the caller may see this scope of it.
    pub fn view(&self, caller: &Caller, scope: Scope) -> Result<Arc<SecurityImage>, Refusal> {
        caller.authorize_cluster(match scope {
            Scope::Access => Operation::Describe,
            Scope::Quotas => Operation::DescribeConfigs,
        })?;
        Ok(Arc::clone(&self.metadata.image().security))
    }

    /// Returns the calls that lacked a right at this broker, newest first.
    pub fn refusals(&self, caller: &Caller) -> Result<Vec<RefusedCall>, Refusal> {
        caller.authorize_cluster(Operation::Describe)?;
        Ok(self.authorizer.refusals())
    }

    /// Returns an editor, if the caller may change all of these scopes. No scope means access.
    pub fn editor<'a>(&'a self, caller: &'a Caller, scopes: &[Scope]) -> Result<Editor<'a>, Refusal> {
        let needs: &[_] = match (scopes.contains(&Scope::Access), scopes.contains(&Scope::Quotas)) {
            (_, false) => &[Operation::Alter],
            (false, true) => &[Operation::AlterConfigs],
            (true, true) => &[Operation::Alter, Operation::AlterConfigs],
        };
        caller.authorize_security_change(needs)?;
        Ok(Editor {
            service: self,
            caller,
            needs,
        })
    }

    /// Gives a user a token for its own password or certificate, which needs no right. Returns the
    /// token and its end. The user's oldest such tokens make room. `note` names the credential.
    pub async fn log_in(
        &self,
        caller: &Caller,
        login: &Login,
        note: Option<String>,
    ) -> Result<(Secret, i64), Refusal> {
        let refusal = || {
            Refusal::new(
                ErrorCode::InvalidRequest,
                "cannot create a login token from another token",
            )
            .with_advice("log in with a password or a certificate")
        };
        let end_ms = self.now_ms() + LOGIN_LIFETIME.as_millis() as i64;
        let token = Token {
            user: login.user.clone(),
            expires_ms: login
                .certificate_expires_ms()
                .map_or(end_ms, |expires_ms| expires_ms.min(end_ms)),
            note: note.ok_or_else(refusal)?,
        };
        let editor = Editor {
            service: self,
            caller,
            needs: &[],
        };
        let current = editor.current();
        let mut edits = oldest_logins(&current, &login.user, None);
        // A super user with a certificate need not exist, but the owner of a token must.
        edits.extend(
            current
                .user(&login.user)
                .is_none()
                .then(|| Edit::CreateUser(login.user.clone(), User::default()))
                .filter(|_| editor.is_super_user(&login.user)),
        );
        let ((secret, digest), expires_ms) = (credentials::new_token(), token.expires_ms);
        edits.push(Edit::AddToken(digest, token));
        let deadline = Instant::now() + MAX_CHANGE_WAIT;
        editor.apply(edits, deadline).await?;
        // Logins at the same moment did not see each other. The last of them sees all.
        let surplus = oldest_logins(&editor.current(), &login.user, Some(digest));
        if !surplus.is_empty() {
            editor.apply(surplus, deadline).await?;
        }
        Ok((secret, expires_ms))
    }

    /// Revokes the caller's token, if it came from [`Self::log_in`].
    pub async fn log_out(&self, caller: &Caller, login: &Login) -> Result<(), Refusal> {
        let editor = Editor {
            service: self,
            caller,
            needs: &[],
        };
        let Some(digest) = login
            .token()
            .filter(|digest| editor.current().token(digest).is_some_and(is_derived))
        else {
            return Ok(());
        };
        editor
            .apply(vec![Edit::RevokeToken(digest)], Instant::now() + MAX_CHANGE_WAIT)
            .await
            .map(drop)
    }

    fn command(&self, edits: Vec<Edit>) -> AlterSecurity {
        // Nothing expires until the cluster agrees on the time. A clock that is ahead would
        // otherwise drop the revocation of a certificate that is still valid.
        let (now_ms, own_ms) =
            (self.clock.expiry_ms()).map_or_else(|| (0, self.now_ms()), |now_ms| (now_ms, 0));
        AlterSecurity {
            edits,
            now_ms,
            own_ms,
        }
    }

    /// Waits for every unfenced broker to apply `index`, and returns those that did not in time.
    async fn spread(&self, index: MetadataIndex) -> Receipt {
        let lagging = self.metadata.spread(index, MAX_SPREAD_WAIT).await;
        if !lagging.is_empty() {
            let brokers: Vec<_> = lagging.iter().map(|broker| broker.get()).collect();
            tracing::warn!(
                ?brokers,
                "some brokers have not yet confirmed a change to users, tokens or ACL rules, and may still \
                 use the old ones"
            );
        }
        Receipt { index, lagging }
    }
}

impl Editor<'_> {
    /// Returns the security metadata as this broker knows it.
    pub(super) fn current(&self) -> Arc<SecurityImage> {
        Arc::clone(&self.service.metadata.image().security)
    }

    /// Returns the security metadata with every change that was committed before this call. A
    /// removal must be planned on it: a broker that lags would find nothing to remove.
    pub async fn latest(&self) -> Result<Arc<SecurityImage>, Refusal> {
        let deadline = Instant::now() + MAX_CATCH_UP_WAIT;
        let lags = || {
            let text = "this broker's metadata is out of date, so nothing was changed";
            Refusal::new(ErrorCode::NotController, text).with_advice("try again, or use another broker")
        };
        // A command without edits changes nothing, and has an index.
        let index = self
            .commit(Vec::new(), deadline)
            .await
            .map_err(|refusal| match refusal.code {
                ErrorCode::RequestTimedOut => lags(),
                _ => refusal,
            })?;
        match tokio::time::timeout_at(deadline, self.service.metadata.wait_for_index(index)).await {
            Ok(true) => Ok(self.current()),
            Ok(false) | Err(_) => Err(lags()),
        }
    }

    /// Returns the time from which a new token's lifetime counts, in milliseconds since 1970.
    pub(super) fn now_ms(&self) -> i64 {
        self.service.now_ms()
    }

    /// True if this broker's configuration names the user as a super user.
    pub(super) fn is_super_user(&self, user: &UserName) -> bool {
        self.service.authorizer.settings.super_users.contains(user)
    }

    /// True if the cluster has this user, or if an identity provider can give this name.
    pub(super) fn knows(&self, security: &SecurityImage, name: &UserName) -> bool {
        self.service.authorizer.exists(security, name)
    }

    /// Derives a password's verifiers, as a step of its own.
    pub(super) async fn hash(&self, password: Secret) -> User {
        let hashing = async move { credentials::derive_user(&password) };
        self.service.cpu.run(&self.caller.party(), hashing).await
    }

    /// Wraps RabbitMQ's hash in a verifier, as a step of its own.
    pub(super) async fn wrap(&self, hash: PasswordHash) -> User {
        self.service
            .cpu
            .run(&self.caller.party(), async move { hash.to_user() })
            .await
    }

    /// Names the bindings that the changes since `before` concern.
    pub(super) async fn warnings(&self, before: &SecurityImage) -> Vec<String> {
        bindings::warnings(self.caller, before, &self.service.metadata.image()).await
    }

    /// Applies all edits or none, and waits for the other brokers.
    pub(super) async fn apply(&self, edits: Vec<Edit>, deadline: Instant) -> Result<Receipt, Refusal> {
        let index = self.commit(edits, deadline).await?;
        Ok(self.service.spread(index).await)
    }

    /// Applies groups of edits that succeed or fail separately, and returns one result for each.
    /// Several groups share a command, so a limit that one of them reaches also refuses the others
    /// in that command.
    pub async fn apply_each(
        &self,
        groups: Vec<DecodeResult<Vec<Edit>>>,
        validate_only: bool,
    ) -> Vec<Result<(), Refusal>> {
        let deadline = Instant::now() + MAX_CHANGE_WAIT;
        let mut results = Vec::with_capacity(groups.len());
        let mut batches: Vec<(Vec<usize>, Vec<Edit>)> = Vec::new();
        for (position, group) in groups.into_iter().enumerate() {
            results.push(group.and_then(|edits| {
                edits.iter().try_for_each(Edit::validate)?;
                for part in edits.chunks(MAX_EDITS) {
                    match batches.last_mut() {
                        Some((positions, batch)) if batch.len() + part.len() <= MAX_EDITS => {
                            positions.push(position);
                            batch.extend_from_slice(part);
                        }
                        _ => batches.push((vec![position], part.to_vec())),
                    }
                }
                Ok(())
            }));
        }
        let (before, mut last_index) = (self.current(), None);
        for (positions, edits) in batches {
            let result = if validate_only {
                self.dry_run(edits)
            } else {
                let committed = self.commit(edits, deadline).await;
                committed.map(|index| last_index = Some(index))
            };
            if let Err(refusal) = result {
                for position in positions {
                    results[position] = Err(refusal.clone());
                }
            }
        }
        if let Some(index) = last_index {
            self.service.spread(index).await;
            self.warnings(&before).await;
        }
        results
    }

    fn dry_run(&self, edits: Vec<Edit>) -> Result<(), Refusal> {
        let image = self.service.metadata.image();
        let proposal = proposal::alter_security(self.service.command(edits));
        let (_, outcome) = tidelog_cluster::decide(&image, image.index, proposal.command());
        outcome.result.map(drop)
    }

    /// Proposes one command and logs its edits. This runs in its own task, so that a caller cannot
    /// avoid the log lines by disconnecting.
    async fn commit(&self, edits: Vec<Edit>, deadline: Instant) -> Result<MetadataIndex, Refusal> {
        edits.iter().try_for_each(Edit::validate)?;
        let (metadata, caller) = (self.service.metadata.clone(), self.caller.clone());
        let (needs, is_open) = (self.needs, self.service.is_open());
        let proposal = proposal::alter_security(self.service.command(edits.clone()));
        let committing = tokio::spawn(async move {
            let within = deadline.saturating_duration_since(Instant::now());
            let again: Authorize<'_> = &|| {
                caller.check_login()?;
                caller.authorize_security_change(needs)
            };
            let before = Arc::clone(&metadata.image().security);
            let lines: Vec<_> = edits
                .iter()
                .map(|edit| caller.audit(deed_of(&before, edit)))
                .collect();
            let outcome = metadata
                .propose_authorized(proposal, &caller.party(), (!is_open).then_some(again), within)
                .await;
            let outcome = outcome.map_err(refused_proposal);
            for line in lines {
                line.end(refusal_in(&outcome));
            }
            let outcome = outcome?;
            outcome.result.map(|()| outcome.index)
        });
        committing.await.unwrap_or_else(|_| Err(stopping()))
    }
}

/// Returns the revocations that leave a user room for one new console login, which is spared.
fn oldest_logins(security: &SecurityImage, user: &UserName, new: Option<Digest>) -> Vec<Edit> {
    let end_of = |digest: &Digest| {
        let token = security.token(digest).filter(|token| is_derived(token))?;
        (Some(*digest) != new).then_some((token.expires_ms, *digest))
    };
    let mut earlier: Vec<_> = security.tokens_of(user).filter_map(end_of).collect();
    earlier.sort_unstable();
    let surplus = earlier.into_iter().rev().skip(MAX_LOGINS - 1);
    surplus
        .take(MAX_EDITS / 2)
        .map(|(_, digest)| Edit::RevokeToken(digest))
        .collect()
}

fn deed_of(before: &SecurityImage, edit: &Edit) -> Deed {
    let deed = Deed::new("security changed").detail(edit);
    let Edit::SetRate(user, rate, _) = edit else {
        return deed;
    };
    let old = before.own_quota(user.as_ref()).rate(*rate);
    deed.from(old.map_or("unset".to_owned(), |bytes| bytes.to_string()))
}

fn stopping() -> Refusal {
    let text = "the broker is stopping, so the change may or may not have been applied";
    Refusal::new(ErrorCode::RequestTimedOut, text)
        .with_advice("check on another broker before retrying")
        .with_unknown_outcome()
}
