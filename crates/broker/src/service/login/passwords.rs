//! Checks passwords against SCRAM verifiers, with bounded CPU time.
//!
//! A check takes milliseconds, so only a few run at once. A right password is remembered as an HMAC
//! under a key of this process, so that reconnecting clients do not wait behind wrong ones.

use std::collections::HashSet;
use std::sync::Arc;

use parking_lot::Mutex;
use ring::hmac;
use tidelog_cluster::security::{Mechanism, Verifier};
use tokio::sync::Semaphore;

use super::scram::is_equal;
use crate::service::credentials::{ITERATIONS, SALT_BYTES, derive_verifier, random};

/// Maximum number of checks that run at once, and of further ones that wait.
const MAX_RUNNING: usize = 2;
const MAX_WAITING: usize = 64;
/// Maximum number of remembered passwords. Beyond it, all are forgotten.
const MAX_REMEMBERED: usize = 20_000;

pub(super) struct Passwords {
    key: hmac::Key,
    remembered: Mutex<HashSet<Vec<u8>>>,
    running: Arc<Semaphore>,
    admitted: Semaphore,
}

impl Passwords {
    pub(super) fn new() -> Self {
        Self {
            key: hmac::Key::new(hmac::HMAC_SHA512, &random::<32>()),
            remembered: Mutex::default(),
            running: Arc::new(Semaphore::new(MAX_RUNNING)),
            admitted: Semaphore::new(MAX_RUNNING + MAX_WAITING),
        }
    }

    /// Returns whether the password matches, or `None` if too many checks are waiting.
    pub(super) async fn check(
        &self,
        mechanism: Mechanism,
        verifier: &Verifier,
        password: &[u8],
    ) -> Option<bool> {
        // The stored key is part of the tag, so a changed password is no longer remembered.
        let tag = self.tag(b"remembered", &[&verifier.stored_key, password]);
        if self.remembered.lock().contains(&tag) {
            return Some(true);
        }
        let _admitted = self.admitted.try_acquire().ok()?;
        let running = Arc::clone(&self.running).acquire_owned().await.ok()?;
        if self.remembered.lock().contains(&tag) {
            return Some(true);
        }
        let (verifier, password) = (verifier.clone(), password.to_vec());
        let checking = tokio::task::spawn_blocking(move || {
            // The permit must last as long as the work, also if the caller goes away.
            let _running = running;
            let derived = derive_verifier(mechanism, &password, &verifier.salt, verifier.iterations);
            is_equal(&derived.stored_key, &verifier.stored_key)
        });
        let matches = checking.await.ok()?;
        if matches {
            let mut remembered = self.remembered.lock();
            if remembered.len() >= MAX_REMEMBERED {
                remembered.clear();
            }
            remembered.insert(tag);
        }
        Some(matches)
    }

    /// Returns a verifier for an unknown user, which no password matches. Its salt looks like a
    /// real one, and stays the same for a name while the broker runs.
    pub(super) fn decoy(&self, name: &str, mechanism: Mechanism) -> Verifier {
        let (purpose, key_bytes) = match mechanism {
            Mechanism::ScramSha256 => (b"decoy-256", 32),
            Mechanism::ScramSha512 => (b"decoy-512", 64),
        };
        Verifier {
            salt: self.tag(purpose, &[name.as_bytes()])[..SALT_BYTES].to_vec(),
            iterations: ITERATIONS,
            stored_key: vec![0; key_bytes],
            server_key: vec![0; key_bytes],
        }
    }

    fn tag(&self, purpose: &[u8], parts: &[&[u8]]) -> Vec<u8> {
        let mut context = hmac::Context::with_key(&self.key);
        for part in [purpose].iter().chain(parts) {
            context.update(&(part.len() as u64).to_be_bytes());
            context.update(part);
        }
        context.sign().as_ref().to_vec()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    const SHA_256: Mechanism = Mechanism::ScramSha256;

    #[tokio::test]
    async fn flood_of_wrong_passwords_does_not_delay_remembered_one() {
        let passwords = Passwords::new();
        let verifier = derive_verifier(SHA_256, b"right", b"salt", 1);
        assert_eq!(passwords.check(SHA_256, &verifier, b"right").await, Some(true));
        let busy = passwords.running.try_acquire_many(MAX_RUNNING as u32).unwrap();
        let mut flood: Vec<_> = (0..MAX_RUNNING + MAX_WAITING)
            .map(|_| Box::pin(passwords.check(SHA_256, &verifier, b"wrong")))
            .collect();
        assert!(flood.iter_mut().all(|check| check.now_or_never().is_none()));
        assert_eq!(
            passwords.check(SHA_256, &verifier, b"wrong").now_or_never(),
            Some(None)
        );
        assert_eq!(
            passwords.check(SHA_256, &verifier, b"right").now_or_never(),
            Some(Some(true))
        );
        drop(busy);
        let results = futures::future::join_all(flood).await;
        assert!(results.iter().all(|result| *result == Some(false)));
    }

    #[tokio::test]
    async fn changed_password_is_not_remembered() {
        let passwords = Passwords::new();
        let [old, new] = [b"old", b"new"].map(|password| derive_verifier(SHA_256, password, b"salt", 1));
        assert_eq!(passwords.check(SHA_256, &old, b"old").await, Some(true));
        assert_eq!(passwords.check(SHA_256, &new, b"old").await, Some(false));
    }

    #[test]
    fn decoy_is_stable_and_differs_by_name() {
        let passwords = Passwords::new();
        assert_eq!(passwords.decoy("ada", SHA_256), passwords.decoy("ada", SHA_256));
        assert_ne!(passwords.decoy("ada", SHA_256), passwords.decoy("bob", SHA_256));
    }
}
