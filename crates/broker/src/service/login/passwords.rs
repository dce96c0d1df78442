//! Checks passwords against SCRAM verifiers, with bounded CPU time.
//!
//! A check takes milliseconds, so only a few run at once. A right password is remembered as an HMAC
//! under a key of this process, so that reconnecting clients do not wait behind wrong ones.
//!
//! It is remembered only for the address that it came from. Otherwise any stranger could fill the
//! queue, and then test guesses against the remembered passwords at no cost.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ring::hmac;
use tidelog_cluster::security::{Mechanism, Verifier};
use tokio::sync::Semaphore;

use super::scram::is_equal;
use crate::net::admission::Network;
use crate::service::credentials::{derive_verifier, random};

/// Maximum number of checks that run at once, and of those that run or wait.
const MAX_RUNNING: usize = 2;
const MAX_ADMITTED: usize = 64;
/// The share of one network, so that its flood leaves room for the others.
const MAX_ADMITTED_PER_NETWORK: usize = 16;
/// Time for which a wrong password keeps its place. This bounds the guesses per second, and with
/// them the CPU time that strangers take from other clients.
const FAILURE_COST: Duration = Duration::from_secs(2);
/// Maximum number of remembered passwords. Beyond it, all are forgotten.
const MAX_REMEMBERED: usize = 20_000;

pub(super) struct Passwords {
    key: hmac::Key,
    remembered: Mutex<HashSet<Vec<u8>>>,
    running: Arc<Semaphore>,
    /// Number of checks that run or wait, by their caller's network.
    admitted: Places,
}

type Places = Arc<Mutex<HashMap<Network, usize>>>;

/// A place in the queue of checks, released on drop.
struct Place(Places, Network);

impl Drop for Place {
    fn drop(&mut self) {
        self.0.lock().retain(|network, count| {
            *count -= usize::from(*network == self.1);
            *count > 0
        });
    }
}

impl Passwords {
    pub(super) fn new() -> Self {
        Self {
            key: hmac::Key::new(hmac::HMAC_SHA512, &random::<32>()),
            remembered: Mutex::default(),
            running: Arc::new(Semaphore::new(MAX_RUNNING)),
            admitted: Places::default(),
        }
    }

    /// Returns whether the password matches, or `None` if too many checks are waiting.
    pub(super) async fn check(
        &self,
        mechanism: Mechanism,
        verifier: &Verifier,
        password: &[u8],
        from: IpAddr,
    ) -> Option<bool> {
        // The stored key is part of the tag, so a changed password is no longer remembered.
        let tag = self.tag(
            b"remembered",
            &[&verifier.stored_key, password, from.to_string().as_bytes()],
        );
        if self.remembered.lock().contains(&tag) {
            return Some(true);
        }
        let place = self.admit(Network::of(from))?;
        let running = Arc::clone(&self.running).acquire_owned().await.ok()?;
        if self.remembered.lock().contains(&tag) {
            return Some(true);
        }
        let (verifier, password) = (verifier.clone(), password.to_vec());
        let checking = tokio::task::spawn_blocking(move || {
            // The permit must last as long as the work, also if the caller goes away.
            let _running = running;
            let derived = derive_verifier(mechanism, &password, &verifier.salt, verifier.iterations);
            let matches = is_equal(&derived.stored_key, &verifier.stored_key);
            if !matches {
                tokio::spawn(async move {
                    tokio::time::sleep(FAILURE_COST).await;
                    drop(place);
                });
            }
            matches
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

    fn admit(&self, network: Network) -> Option<Place> {
        let mut admitted = self.admitted.lock();
        let own = admitted.get(&network).copied().unwrap_or_default();
        if own >= MAX_ADMITTED_PER_NETWORK || admitted.values().sum::<usize>() >= MAX_ADMITTED {
            return None;
        }
        admitted.insert(network, own + 1);
        Some(Place(Arc::clone(&self.admitted), network))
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

    fn host(number: usize) -> IpAddr {
        IpAddr::from([10, 0, 0, number as u8])
    }

    #[tokio::test(start_paused = true)]
    async fn full_queue_admits_a_remembered_password_only_from_its_address() {
        let passwords = Passwords::new();
        let verifier = derive_verifier(SHA_256, b"right", b"salt", 1);
        let check =
            |password: &'static [u8], from| Box::pin(passwords.check(SHA_256, &verifier, password, from));
        assert_eq!(check(b"right", host(200)).await, Some(true));
        let busy = passwords.running.try_acquire_many(MAX_RUNNING as u32).unwrap();
        let mut flood: Vec<_> = (0..MAX_ADMITTED)
            .map(|number| check(b"wrong", host(number)))
            .collect();
        assert!(flood.iter_mut().all(|check| check.now_or_never().is_none()));
        assert_eq!(check(b"wrong", host(1)).now_or_never(), Some(None));
        assert_eq!(check(b"right", host(1)).now_or_never(), Some(None));
        assert_eq!(check(b"right", host(200)).now_or_never(), Some(Some(true)));
        drop(busy);
        let results = futures::future::join_all(flood).await;
        assert!(results.iter().all(|result| *result == Some(false)));
        assert_eq!(check(b"right", host(1)).await, None);
        tokio::time::sleep(2 * FAILURE_COST).await;
        assert_eq!(check(b"right", host(1)).await, Some(true));
    }

    #[test]
    fn one_network_cannot_fill_the_queue() {
        let passwords = Passwords::new();
        let admit = |number| passwords.admit(Network::of(host(number)));
        let places: Vec<_> = (0..MAX_ADMITTED).filter_map(|_| admit(1)).collect();
        assert_eq!(places.len(), MAX_ADMITTED_PER_NETWORK);
        assert!(admit(2).is_some());
    }

    #[tokio::test]
    async fn changed_password_is_not_remembered() {
        let passwords = Passwords::new();
        let [old, new] = [b"old", b"new"].map(|password| derive_verifier(SHA_256, password, b"salt", 1));
        assert_eq!(passwords.check(SHA_256, &old, b"old", host(1)).await, Some(true));
        assert_eq!(passwords.check(SHA_256, &new, b"old", host(1)).await, Some(false));
    }
}
