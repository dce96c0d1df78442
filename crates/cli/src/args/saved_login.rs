//! The login that `tidelog login` saves for one cluster, and its renewal.
//!
//! The file's name follows from the bootstrap addresses, and it notes the cluster's authority. So a
//! token goes only to the cluster for which it was fetched. A provider may take each refresh token
//! only once, so commands take turns by a lock.

use std::collections::BTreeSet;
use std::fs::{DirBuilder, File};
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result, anyhow, ensure};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tidelog_oidc::{DeviceError, DeviceFlow, DeviceSettings, DeviceTokens, holder_of, lifetime_s};

const AGAIN: &str = "run `tidelog login`";
/// Time that a provider gets to show that it is up, while the old token still serves.
const PROBE_TIME: Duration = Duration::from_secs(2);
/// Pause after a renewal that has not reached the provider, in seconds.
const RETRY_S: u64 = 15;

/// The place of one cluster's login.
#[derive(Debug, Clone)]
pub(crate) struct LoginFile {
    path: PathBuf,
}

/// The file's content. The provider stays after a logout, so the next login needs no flags.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SavedLogin {
    pub(crate) provider: DeviceSettings,
    pub(crate) session: Option<Session>,
    /// See [`authority_of`].
    pub(crate) authority: String,
}

/// Returns the digest of a folder's `ca.crt`. One address can lead to several clusters in turn, as
/// through a tunnel.
pub(super) fn authority_of(certs: Option<&Path>) -> String {
    let certificate = certs.and_then(|folder| std::fs::read(folder.join("ca.crt")).ok());
    hex::encode(Sha256::digest(certificate.unwrap_or_default()))
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Session {
    kind: TokenKind,
    pub(crate) token: String,
    pub(crate) refresh_token: Option<String>,
    /// The times of the next renewal and of the token's end, in seconds since 1970 by this host's
    /// clock.
    renew_s: u64,
    end_s: u64,
}

/// The one of a provider's two tokens that the cluster takes.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum TokenKind {
    Id,
    Access,
}

impl Session {
    /// Returns `None` if the provider sent no token of this kind.
    pub(crate) fn new(kind: TokenKind, tokens: &DeviceTokens) -> Option<Self> {
        let token = match kind {
            TokenKind::Id => tokens.id_token.clone()?,
            TokenKind::Access => tokens.access_token.clone()?,
        };
        let now_s = now_s();
        let lifetime_s = lifetime_s(&token, now_s);
        Some(Self {
            kind,
            token,
            refresh_token: tokens.refresh_token.clone(),
            renew_s: now_s + lifetime_s / 2,
            end_s: now_s.saturating_add(lifetime_s),
        })
    }

    async fn renew(&mut self, provider: &DeviceSettings) -> Result<()> {
        let old = self.refresh_token.clone().context("it has no refresh token")?;
        let patience = if now_s() < self.end_s {
            PROBE_TIME
        } else {
            Duration::MAX
        };
        let silent = |_| DeviceError::Unreachable("it does not respond".to_owned());
        let flow = tokio::time::timeout(patience, DeviceFlow::open(provider)).await;
        let tokens = async { flow.map_err(silent)??.renew(&old).await }.await;
        // Each later command would otherwise ask again before it uses the token that is left.
        self.renew_s = match tokens {
            Err(DeviceError::Refused(_)) => self.end_s,
            _ => self.end_s.min(now_s() + RETRY_S),
        };
        let mut tokens = tokens?;
        self.refresh_token = Some(tokens.refresh_token.get_or_insert(old).clone());
        *self = Self::new(self.kind, &tokens).context("the identity provider sent no new token")?;
        Ok(())
    }
}

impl LoginFile {
    /// Returns `None` if the environment names no home folder.
    pub(super) fn of(bootstrap: &str) -> Option<Self> {
        let folder = |name| {
            std::env::var_os(name)
                .map(PathBuf::from)
                .filter(|path| path.is_absolute())
        };
        let state = folder("XDG_STATE_HOME").or_else(|| Some(folder("HOME")?.join(".local/state")))?;
        let addresses: BTreeSet<_> = bootstrap.split(',').map(str::trim).collect();
        let digest = Sha256::digest(Vec::from_iter(addresses).join(","));
        let name = format!("login-{}.json", hex::encode(&digest[..16]));
        Some(Self {
            path: state.join("tidelog").join(name),
        })
    }

    pub(super) fn exists(&self) -> bool {
        self.path.exists()
    }

    /// Returns an empty login if there is no file.
    pub(crate) fn read(&self) -> Result<SavedLogin> {
        let path = self.path.display();
        match std::fs::read(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(SavedLogin::default()),
            // The parser's message could quote a token.
            bytes => serde_json::from_slice(&bytes.with_context(|| format!("cannot read {path}"))?)
                .map_err(|_| anyhow!("the saved login {path} is damaged; remove it, and {AGAIN}")),
        }
    }

    /// Waits for other commands that change the file. The lock ends when the result is dropped.
    pub(crate) async fn lock(&self) -> Result<File> {
        let (folder, path) = (self.folder(), self.path.with_extension("lock"));
        let locking = move || {
            DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
            let file = File::create(path)?;
            file.lock().map(|()| file)
        };
        let locked = tokio::task::spawn_blocking(locking).await?;
        locked.with_context(|| format!("cannot lock {}", self.path.display()))
    }

    /// Replaces the file in one step. Only its owner can read it.
    pub(crate) fn write(&self, login: &SavedLogin, _lock: &File) -> Result<()> {
        let writing = || -> Result<()> {
            let mut draft = tempfile::NamedTempFile::new_in(self.folder())?;
            draft.write_all(&serde_json::to_vec(login)?)?;
            draft.as_file().sync_all()?;
            draft.persist(&self.path)?;
            Ok(())
        };
        writing().with_context(|| format!("cannot write {}", self.path.display()))
    }

    /// Returns the saved token, unless it belongs to another person than `first`.
    pub(super) async fn token_like(self, first: String) -> Result<String> {
        let token = self.token().await?;
        ensure!(
            holder_of(&token) == holder_of(&first),
            "another person has logged in since this command began; start it again"
        );
        Ok(token)
    }

    /// Returns the saved token, which is renewed once it is half used. If that fails, the old one
    /// serves until its end.
    async fn token(self) -> Result<String> {
        if let Some(fresh) = self.read()?.session.filter(|session| now_s() < session.renew_s) {
            return Ok(fresh.token);
        }
        let lock = self.lock().await?;
        let mut login = self.read()?;
        let session = login
            .session
            .as_mut()
            .with_context(|| format!("you have logged out; {AGAIN}"))?;
        if now_s() < session.renew_s {
            return Ok(session.token.clone());
        }
        let token = match session.renew(&login.provider).await {
            Err(error) if now_s() >= session.end_s => Err(anyhow!("your login has ended ({error}); {AGAIN}")),
            _ => Ok(session.token.clone()),
        };
        self.write(&login, &lock)?;
        token
    }

    fn folder(&self) -> PathBuf {
        self.path.with_file_name("")
    }
}

fn now_s() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

#[cfg(test)]
mod tests {
    use base64::prelude::*;

    use super::*;

    fn token(subject: &str, serial: u32) -> String {
        let claims = format!(r#"{{"iss":"a","sub":"{subject}","jti":{serial}}}"#);
        let parts = [r#"{"alg":"RS256"}"#, &claims, "signature"];
        parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part)).join(".")
    }

    #[tokio::test]
    async fn running_command_takes_only_its_own_persons_next_login() {
        let folder = tempfile::tempdir().unwrap();
        let file = LoginFile {
            path: folder.path().join("login.json"),
        };
        for (subject, is_taken) in [("ada", true), ("eve", false)] {
            let session = Session {
                kind: TokenKind::Id,
                token: token(subject, 2),
                refresh_token: None,
                renew_s: u64::MAX,
                end_s: u64::MAX,
            };
            let login = SavedLogin {
                session: Some(session),
                ..SavedLogin::default()
            };
            file.write(&login, &file.lock().await.unwrap()).unwrap();
            let next = file.clone().token_like(token("ada", 1)).await;
            assert_eq!(next.is_ok(), is_taken, "{next:?}");
        }
    }
}
