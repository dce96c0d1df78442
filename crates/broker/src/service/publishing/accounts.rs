//! Limits the memory of all memory queues. Their publishers must not wait for one slow consumer, so
//! beyond the limit the largest connection of the largest party is evicted.
//! The queues of a broadcast share its body, which therefore counts once against the limit.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tidelog_fair::{Limit, Party, Reading, Resources};
use tidelog_types::{ErrorCode, Refusal};
use tokio_util::sync::CancellationToken;

/// Size from which a body is worth counting once, in bytes.
const SHARED_BYTES: usize = 1024;

/// The address and the size of a body.
type BodyId = (usize, usize);

fn id_of(body: &Bytes) -> BodyId {
    (body.as_ptr().addr(), body.len())
}

/// The number of uses of each body.
#[derive(Debug, Default)]
struct Bodies(HashMap<BodyId, usize>);

impl Bodies {
    /// Returns true for the first use.
    fn add(&mut self, id: BodyId) -> bool {
        let uses = self.0.entry(id).or_default();
        *uses += 1;
        *uses == 1
    }

    /// Returns true for the last use.
    fn remove(&mut self, id: BodyId) -> bool {
        let Entry::Occupied(mut uses) = self.0.entry(id) else {
            return false;
        };
        *uses.get_mut() -= 1;
        let is_last = *uses.get() == 0;
        if is_last {
            uses.remove();
            self.0.shrink_to(4 * self.0.len() + 16);
        }
        is_last
    }
}

pub(super) struct Accounts(Arc<Mutex<Ledger>>);

#[derive(Debug, Default)]
struct Ledger {
    capacity: usize,
    used: usize,
    /// Each balance is one use.
    bodies: Bodies,
    /// An evicted account leaves at once, so that no other goes while its connection closes.
    balances: HashMap<u64, Balance>,
    next_id: u64,
    evictions: u64,
}

#[derive(Debug)]
struct Balance {
    party: Party,
    /// With the bodies that other connections hold too.
    bytes: usize,
    bodies: Bodies,
    eviction: CancellationToken,
}

/// The memory of one connection's queues. Cheap to clone.
#[derive(Debug, Clone)]
pub struct MailAccount(Arc<Account>);

#[derive(Debug)]
struct Account {
    ledger: Arc<Mutex<Ledger>>,
    id: u64,
    eviction: CancellationToken,
}

/// The memory of one message, which returns when this is dropped.
#[derive(Debug)]
#[must_use]
pub struct MailCharge {
    account: Arc<Account>,
    /// Without `body`.
    bytes: usize,
    /// Keeps its address from being used again.
    body: Option<Bytes>,
}

impl Accounts {
    pub(super) fn new(resources: &Resources, capacity: usize) -> Self {
        let ledger = Arc::new(Mutex::new(Ledger {
            capacity,
            ..Ledger::default()
        }));
        let read = Arc::clone(&ledger);
        resources.report(move || Some(read.lock().reading()));
        Self(ledger)
    }

    pub(super) fn open(&self, party: Party) -> MailAccount {
        let (mut ledger, eviction) = (self.0.lock(), CancellationToken::new());
        let id = ledger.next_id;
        ledger.next_id += 1;
        ledger.balances.insert(
            id,
            Balance {
                party,
                bytes: 0,
                bodies: Bodies::default(),
                eviction: eviction.clone(),
            },
        );
        MailAccount(Arc::new(Account {
            ledger: Arc::clone(&self.0),
            id,
            eviction,
        }))
    }
}

impl Ledger {
    fn by_party(&self) -> BTreeMap<&Party, usize> {
        let mut parties = BTreeMap::new();
        for balance in self.balances.values().filter(|balance| balance.bytes > 0) {
            *parties.entry(&balance.party).or_default() += balance.bytes;
        }
        parties
    }

    fn reading(&self) -> Reading {
        let holders = self.by_party();
        // Each party shows its part of the shared bodies, so that the sum is what is used.
        let sum = holders.values().sum::<usize>() as u128;
        let holders = holders
            .into_iter()
            .map(|(party, bytes)| (party, (bytes as u128 * self.used as u128 / sum) as usize));
        Reading {
            limit: Limit {
                name: "memory_queue_bytes",
                unit: "bytes of messages in exclusive queues",
                capacity: self.capacity,
            },
            holders: holders.map(|(party, bytes)| (party.clone(), bytes)).collect(),
            shortages: self.evictions,
        }
    }

    fn largest(&self) -> Option<u64> {
        let (party, _) = self.by_party().into_iter().max_by_key(|(_, bytes)| *bytes)?;
        let own = self
            .balances
            .iter()
            .filter(|(_, balance)| balance.party == *party);
        own.max_by_key(|(_, balance)| balance.bytes).map(|(id, _)| *id)
    }

    fn make_room(&mut self) {
        while self.used > self.capacity
            && let Some(id) = self.largest()
            && let Some(balance) = self.balances.remove(&id)
        {
            let still_held = balance.bodies.0.into_keys().filter(|id| !self.bodies.remove(*id));
            self.used -= balance.bytes - still_held.map(|(_, size)| size).sum::<usize>();
            self.evictions += 1;
            balance.eviction.cancel();
        }
    }
}

impl MailAccount {
    /// Counts a message of `bytes` with its body. Returns `None` if the account is evicted, now or
    /// earlier.
    pub fn charge(&self, bytes: usize, body: &Bytes) -> Option<MailCharge> {
        let body = (body.len() >= SHARED_BYTES).then(|| body.clone());
        let (ledger, bytes) = (
            &mut *self.0.ledger.lock(),
            bytes - body.as_ref().map_or(0, Bytes::len),
        );
        let balance = ledger.balances.get_mut(&self.0.id)?;
        let new = body.as_ref().map(id_of).filter(|id| balance.bodies.add(*id));
        balance.bytes += bytes + new.map_or(0, |(_, size)| size);
        ledger.used += bytes
            + new
                .filter(|id| ledger.bodies.add(*id))
                .map_or(0, |(_, size)| size);
        ledger.make_room();
        ledger.balances.contains_key(&self.0.id).then(|| MailCharge {
            account: Arc::clone(&self.0),
            bytes,
            body,
        })
    }

    /// True while the queues of all connections use less than half their memory.
    pub fn has_spare_memory(&self) -> bool {
        let ledger = self.0.ledger.lock();
        ledger.used < ledger.capacity / 2
    }

    /// Waits until the connection must drop its queues and close. Cancel-safe.
    pub async fn evicted(&self) -> Refusal {
        self.0.eviction.cancelled().await;
        let capacity = self.0.ledger.lock().capacity;
        let text = format!(
            "exclusive queues exceed this broker's {capacity} bytes for them, and this connection holds \
             the most"
        );
        Refusal::new(ErrorCode::PolicyViolation, text)
            .with_advice("consume faster, set x-max-length, or use a queue that is not exclusive")
    }
}

impl Drop for MailCharge {
    fn drop(&mut self) {
        let ledger = &mut *self.account.ledger.lock();
        if let Some(balance) = ledger.balances.get_mut(&self.account.id) {
            let old = self
                .body
                .as_ref()
                .map(id_of)
                .filter(|id| balance.bodies.remove(*id));
            balance.bytes -= self.bytes + old.map_or(0, |(_, size)| size);
            ledger.used -= self.bytes
                + old
                    .filter(|id| ledger.bodies.remove(*id))
                    .map_or(0, |(_, size)| size);
        }
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.ledger.lock().balances.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn broadcast_counts_once_until_its_last_holder_is_gone() {
        let accounts = Accounts::new(&Resources::default(), 3000);
        let (all, body) = (
            [0; 3].map(|_| accounts.open(Party::Brokers)),
            Bytes::from(vec![0; 2000]),
        );
        let charges = [0, 0, 1, 2].map(|at: usize| all[at].charge(2010, &body).unwrap());
        assert_eq!(accounts.0.lock().used, 2040);
        assert!(all[0].charge(2010, &vec![0; 2000].into()).is_none());
        assert_eq!(accounts.0.lock().used, 2020);
        drop(charges);
        assert_eq!(accounts.0.lock().used, 0);
    }

    #[test]
    fn overflow_evicts_the_largest_connection_of_the_largest_party() {
        let accounts = Accounts::new(&Resources::default(), 100);
        let all = ["ada", "ada", "bob"].map(|name| accounts.open(Party::User(name.parse().unwrap())));
        let charges = [(0, 25), (1, 35), (2, 45)]
            .map(|(at, bytes): (usize, usize)| all[at].charge(bytes, &Bytes::new()).unwrap());
        assert_eq!(
            all.each_ref().map(|one| one.evicted().now_or_never().is_some()),
            [false, true, false]
        );
        assert!(all[1].charge(1, &Bytes::new()).is_none() && all[2].charge(31, &Bytes::new()).is_none());
        drop((all, charges));
        let ledger = accounts.0.lock();
        assert_eq!((ledger.used, ledger.balances.len(), ledger.evictions), (0, 0, 2));
    }
}
