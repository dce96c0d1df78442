//! Passwords that come from RabbitMQ as hashes.
//!
//! 1. The import wraps the hash in a SCRAM verifier. A check therefore takes as long as that of any
//!    other password, and a backup has nothing that is quicker to guess from.
//! 2. A login that sends the password hashes it as RabbitMQ does, and checks that hash. SCRAM
//!    treats the user as unknown, so the hash itself opens nothing.
//! 3. After such a login, one task derives the password's own verifiers and proposes them. The
//!    login does not wait for that. If it fails, the next login tries again.

use std::collections::BTreeMap;
use std::fmt;

use md5::{Digest as _, Md5};
use parking_lot::Mutex;
use ring::digest::{SHA256, SHA512, digest};
use tidelog_cluster::command::AlterSecurity;
use tidelog_cluster::proposal;
use tidelog_cluster::routing::Vhost;
use tidelog_cluster::security::{Edit, ImportedHash, ImportedPassword, Mechanism, User};
use tidelog_fair::{Cpu, Party};
use tidelog_metadata::Metadata;
use tidelog_types::{ErrorCode, Refusal, UserName};
use tokio::sync::Notify;

use super::credentials::{ITERATIONS, SALT_BYTES, derive_verifier, random};
use super::{Attempt, Credential, Login, LoginError, Logins};
use crate::service::MAX_CHANGE_WAIT;

/// RabbitMQ's hash of a password, with its salt. The debug text shows neither.
#[derive(Clone)]
pub struct PasswordHash {
    function: ImportedHash,
    salt: [u8; ImportedHash::SALT_BYTES],
    hash: Vec<u8>,
}

/// The right passwords that wait for their verifiers, at most one for each user.
#[derive(Default)]
pub(super) struct Replacements {
    waiting: Mutex<BTreeMap<UserName, Replacement>>,
    added: Notify,
}

struct Replacement {
    password: Vec<u8>,
    /// The salt of the imported password's verifier.
    salt: Vec<u8>,
}

impl PasswordHash {
    /// Reads a salt and the hash behind it, whose size shows its function.
    pub fn parse(bytes: &[u8]) -> Result<Self, Refusal> {
        let parsed = bytes.split_first_chunk().and_then(|(salt, hash)| {
            let function = ImportedHash::of_size(hash.len())?;
            Some(Self {
                function,
                salt: *salt,
                hash: hash.to_vec(),
            })
        });
        let text = "a password hash from RabbitMQ must have 20, 36 or 68 bytes";
        parsed.ok_or_else(|| Refusal::new(ErrorCode::UnacceptableCredential, text))
    }

    /// Returns a user with this password. It is as slow as [`derive_verifier`].
    pub fn to_user(&self) -> User {
        let mechanism = ImportedPassword::MECHANISM;
        User::with_imported(ImportedPassword {
            hash: self.function,
            salt: self.salt,
            verifier: derive_verifier(mechanism, &self.hash, &random::<SALT_BYTES>(), ITERATIONS),
        })
    }
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PasswordHash").finish_non_exhaustive()
    }
}

impl Replacement {
    fn to_user(&self) -> User {
        Mechanism::ALL
            .into_iter()
            .fold(User::default(), |user, mechanism| {
                let fresh = random::<SALT_BYTES>();
                let salt = if mechanism == ImportedPassword::MECHANISM {
                    &self.salt[..]
                } else {
                    &fresh
                };
                user.with(
                    mechanism,
                    Some(derive_verifier(mechanism, &self.password, salt, ITERATIONS)),
                )
            })
    }
}

impl Logins {
    /// Returns the vhost that a user gets when it asks for `asked`.
    pub fn vhost_of(&self, user: &str, asked: &str) -> Vhost {
        let (security, asked) = (self.security(), Vhost::new(asked));
        let user = user.parse().ok().and_then(|name| security.user(&name));
        let root = user
            .and_then(User::root_vhost)
            .filter(|_| asked.prefix().is_empty());
        root.map_or(asked, Vhost::new)
    }

    /// Replaces each imported password after its first login. Never returns.
    pub async fn replace_imported(&self, metadata: &Metadata, cpu: &Cpu) {
        loop {
            let next = self.replacements.waiting.lock().pop_first();
            match next {
                Some((user, replacement)) => self.replace(metadata, cpu, user, replacement).await,
                None => self.replacements.added.notified().await,
            }
        }
    }

    async fn replace(&self, metadata: &Metadata, cpu: &Cpu, user: UserName, replacement: Replacement) {
        if self.security().user(&user).and_then(User::imported).is_none() {
            return;
        }
        let verifiers = cpu
            .run(&Party::Brokers, async move { replacement.to_user() })
            .await;
        let edits = vec![Edit::ReplaceImported(user.clone(), verifiers)];
        // At the time 0, nothing expires.
        let proposal = proposal::alter_security(AlterSecurity {
            edits,
            now_ms: 0,
            own_ms: 0,
        });
        let outcome = metadata.propose(proposal, MAX_CHANGE_WAIT).await;
        if outcome.is_ok_and(|outcome| outcome.result.is_ok()) {
            tracing::info!(%user, "replaced a password from RabbitMQ by SCRAM verifiers");
        } else {
            tracing::warn!(%user, "cannot replace a password from RabbitMQ now; the next login tries again");
        }
    }

    /// Checks a password against an imported one.
    pub(super) async fn by_imported(
        &self,
        user: &UserName,
        (imported, password): (&ImportedPassword, &[u8]),
        attempt: Attempt<'_>,
    ) -> Result<Login, LoginError> {
        let (verifier, hash) = (&imported.verifier, hash(imported, password));
        let checking =
            self.passwords
                .check(ImportedPassword::MECHANISM, verifier, &hash, attempt.address.ip());
        // RabbitMQ refuses the empty password, even if a user has its hash.
        if !checking.await.ok_or(LoginError::Busy)? || password.is_empty() {
            return Err(LoginError::Password);
        }
        let login = self.admit(user, Credential::Imported(verifier.clone()), attempt)?;
        let replacement = Replacement {
            password: password.to_vec(),
            salt: verifier.salt.clone(),
        };
        self.replacements.waiting.lock().insert(user.clone(), replacement);
        self.replacements.added.notify_one();
        Ok(login)
    }
}

/// Hashes a password as RabbitMQ does.
fn hash(imported: &ImportedPassword, password: &[u8]) -> Vec<u8> {
    let salted = [&imported.salt, password].concat();
    match imported.hash {
        ImportedHash::Md5 => Md5::digest(&salted).to_vec(),
        ImportedHash::Sha256 => digest(&SHA256, &salted).as_ref().to_vec(),
        ImportedHash::Sha512 => digest(&SHA512, &salted).as_ref().to_vec(),
    }
}
