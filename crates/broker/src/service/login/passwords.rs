//! Checks passwords against SCRAM verifiers, with bounded CPU time.
//!
//! A check takes milliseconds, so only a few run at once. A right password is remembered as an HMAC
//! under a key of this process, so that reconnecting clients do not wait behind wrong ones.
//!
//! It is remembered only for the address that it came from. Otherwise any stranger could fill the
//! queue, and then test guesses against the remembered passwords at no cost.
//!
//! Many users may share the address of a proxy. So a wrong password is remembered too, and a script
//! that repeats it takes no further place. Guesses for one user take only a few places.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ring::hmac;
use tidelog_cluster::security::{Mechanism, Verifier};
use tidelog_types::Network;
use tokio::sync::Semaphore;

use super::credentials::{derive_verifier, random};
use super::scram::is_equal;

/// Maximum number of checks that run at once, and of those that run or wait.
const MAX_RUNNING: usize = 2;
const MAX_ADMITTED: usize = 64;
/// The share of one network, so that its flood leaves room for the others.
const MAX_ADMITTED_PER_NETWORK: usize = 16;
/// The share of the different passwords for one user from one network.
const MAX_ADMITTED_PER_USER: usize = 4;
/// Time for which a wrong password keeps its place. This bounds the guesses per second, and with
/// them the CPU time that strangers take from other clients.
const FAILURE_COST: Duration = Duration::from_secs(2);
/// Maximum number of remembered right passwords, and of wrong ones. Beyond it, all are forgotten.
const MAX_REMEMBERED: usize = 20_000;

pub(super) struct Passwords {
    key: hmac::Key,
    right: Tags,
    wrong: Tags,
    running: Arc<Semaphore>,
    /// The checks that run, wait or have just failed.
    admitted: Places,
}

type Tags = Mutex<HashSet<Vec<u8>>>;
type Places = Arc<Mutex<Vec<Guess>>>;

/// One password for one user from one address.
#[derive(Clone, PartialEq)]
struct Guess {
    network: Network,
    /// Identifies the user, whether or not it exists.
    salt: Vec<u8>,
    tag: Vec<u8>,
}

/// A place in the queue of checks, released on drop.
struct Place(Places, Guess);

impl Drop for Place {
    fn drop(&mut self) {
        let mut places = self.0.lock();
        if let Some(at) = places.iter().position(|guess| *guess == self.1) {
            places.swap_remove(at);
        }
    }
}

impl Passwords {
    pub(super) fn new() -> Self {
        Self {
            key: hmac::Key::new(hmac::HMAC_SHA512, &random::<32>()),
            right: Tags::default(),
            wrong: Tags::default(),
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
        let guess = self.guess(verifier, password, from);
        let tag = guess.tag.clone();
        if let Some(known) = self.recall(&tag) {
            return Some(known);
        }
        let place = self.admit(guess)?;
        let running = Arc::clone(&self.running).acquire_owned().await.ok()?;
        if let Some(known) = self.recall(&tag) {
            return Some(known);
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
        let mut remembered = if matches { &self.right } else { &self.wrong }.lock();
        if remembered.len() >= MAX_REMEMBERED {
            remembered.clear();
        }
        remembered.insert(tag);
        Some(matches)
    }

    fn guess(&self, verifier: &Verifier, password: &[u8], from: IpAddr) -> Guess {
        // The verifier is part of the tag, so a changed password is no longer remembered.
        let mut tag = hmac::Context::with_key(&self.key);
        for part in [
            &verifier.salt,
            &verifier.stored_key,
            password,
            from.to_string().as_bytes(),
        ] {
            tag.update(&(part.len() as u64).to_be_bytes());
            tag.update(part);
        }
        Guess {
            network: Network::of(from),
            salt: verifier.salt.clone(),
            tag: tag.sign().as_ref().to_vec(),
        }
    }

    fn recall(&self, tag: &[u8]) -> Option<bool> {
        if self.right.lock().contains(tag) {
            return Some(true);
        }
        self.wrong.lock().contains(tag).then_some(false)
    }

    fn admit(&self, guess: Guess) -> Option<Place> {
        let mut admitted = self.admitted.lock();
        let of_network = admitted.iter().filter(|other| other.network == guess.network);
        // Clients that start together send the same password, and only the first is checked.
        let of_user = of_network
            .clone()
            .filter(|other| other.salt == guess.salt && other.tag != guess.tag);
        if admitted.len() >= MAX_ADMITTED
            || of_user.count() >= MAX_ADMITTED_PER_USER
            || of_network.count() >= MAX_ADMITTED_PER_NETWORK
        {
            return None;
        }
        admitted.push(guess.clone());
        Some(Place(Arc::clone(&self.admitted), guess))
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
        let admit = |user: usize, number| {
            let verifier = derive_verifier(SHA_256, b"right", &user.to_be_bytes(), 1);
            passwords.admit(passwords.guess(&verifier, b"wrong", host(number)))
        };
        let places: Vec<_> = (0..MAX_ADMITTED).filter_map(|user| admit(user, 1)).collect();
        assert_eq!(places.len(), MAX_ADMITTED_PER_NETWORK);
        assert!(admit(0, 2).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn wrong_passwords_of_some_users_shut_out_no_other_at_their_address() {
        let passwords = Passwords::new();
        let check = async |user: u8, password: &[u8]| {
            let verifier = derive_verifier(SHA_256, b"right", &[user], 1);
            passwords.check(SHA_256, &verifier, password, host(1)).await
        };
        for attempt in 0..100 {
            assert_ne!(check(0, &[attempt]).await, Some(true));
            assert_eq!(check(1, b"outdated").await, Some(false));
        }
        assert_eq!(check(0, b"another guess").await, None);
        for user in 1..100 {
            assert_eq!(check(user, b"right").await, Some(true));
        }
    }

    #[tokio::test]
    async fn changed_password_is_not_remembered() {
        let passwords = Passwords::new();
        let [old, new] = [b"old", b"new"].map(|password| derive_verifier(SHA_256, password, b"salt", 1));
        assert_eq!(passwords.check(SHA_256, &old, b"old", host(1)).await, Some(true));
        assert_eq!(passwords.check(SHA_256, &new, b"old", host(1)).await, Some(false));
    }
}
