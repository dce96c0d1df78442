//! Rules for admitting and evicting connections, independent of sockets.
//!
//! A connection is *waiting* until its first request. Anyone can open any number of waiting
//! connections, so they are evicted first:
//!
//! 1. A new connection is admitted if all three caps allow it: total, per address, and waiting.
//! 2. At a cap, a waiting connection is evicted: the oldest one from the address with the most
//!    waiting connections. So a flood closes its own connections, and not one that a legitimate
//!    client has just opened.
//! 3. If no connection is waiting, an idle one is evicted: it has made requests, but has none in
//!    flight. For the same reason, this is the oldest one from the address with the most
//!    connections.
//! 4. If all connections are busy, the new one is refused.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::net::{IpAddr, Ipv6Addr};

/// Maximum number of addresses searched for an idle connection.
const LOOKED_AT: usize = 16;

/// Limits on concurrent connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Caps {
    pub(crate) all: usize,
    /// Limit per address. An IPv6 /64 network counts as one address, because one host may own all
    /// of it.
    pub(crate) per_address: usize,
    /// Limit on connections that have not made a request yet.
    pub(crate) waiting: usize,
}

/// Id of a connection. Later connections have higher ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ConnectionId(u64);

/// Result of admitting a connection.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Admitted {
    pub(crate) id: ConnectionId,
    /// The connection that must be closed to make room.
    pub(crate) instead_of: Option<ConnectionId>,
}

/// The cap that caused a connection to be refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Full {
    All,
    Address,
}

/// Tracks the connections of one or more listeners that share their caps.
#[derive(Debug)]
pub(crate) struct Admission {
    caps: Caps,
    next: u64,
    /// Source network of each connection.
    open: HashMap<ConnectionId, Network>,
    networks: HashMap<Network, Held>,
    /// Networks with waiting connections, ordered by their number and then by the oldest one. The
    /// last entry is evicted first.
    crowds: BTreeSet<(usize, Reverse<ConnectionId>, Network)>,
    /// All networks, ordered by number of connections.
    holders: BTreeSet<(usize, Network)>,
    waiting: usize,
}

/// The unit of the per-address cap: an IPv4 address or an IPv6 /64.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Network(IpAddr);

impl Network {
    fn of(address: IpAddr) -> Self {
        Self(match address.to_canonical() {
            IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() & !u128::from(u64::MAX)).into(),
            v4 @ IpAddr::V4(_) => v4,
        })
    }
}

/// The connections from one address.
#[derive(Debug, Default)]
struct Held {
    waiting: BTreeSet<ConnectionId>,
    /// Connections that have made a request.
    served: BTreeSet<ConnectionId>,
}

impl Held {
    fn open(&self) -> usize {
        self.waiting.len() + self.served.len()
    }

    fn crowd(&self, network: Network) -> Option<(usize, Reverse<ConnectionId>, Network)> {
        let oldest = *self.waiting.first()?;
        Some((self.waiting.len(), Reverse(oldest), network))
    }
}

impl Admission {
    pub(crate) fn new(caps: Caps) -> Self {
        Self {
            caps,
            next: 0,
            open: HashMap::new(),
            networks: HashMap::new(),
            crowds: BTreeSet::new(),
            holders: BTreeSet::new(),
            waiting: 0,
        }
    }

    /// Admits a new connection as waiting, or refuses it. An evicted connection stops counting
    /// immediately. `is_idle` returns true if a connection that has made a request has none in
    /// flight.
    pub(crate) fn arrive(
        &mut self,
        address: IpAddr,
        is_idle: impl Fn(ConnectionId) -> bool,
    ) -> Result<Admitted, Full> {
        let network = Network::of(address);
        let idle = |held: &Held| held.served.iter().copied().find(|id| is_idle(*id));
        let held = self.networks.get(&network);
        let instead_of = if let Some(held) = held.filter(|held| held.open() >= self.caps.per_address) {
            let oldest = held.waiting.first().copied();
            Some(oldest.or_else(|| idle(held)).ok_or(Full::Address)?)
        } else if self.open.len() >= self.caps.all || self.waiting >= self.caps.waiting {
            let oldest = self.crowds.last().map(|(_, oldest, _)| oldest.0);
            let holders = self.holders.iter().rev().take(LOOKED_AT);
            let mut held = holders.filter_map(|(_, network)| self.networks.get(network));
            Some(oldest.or_else(|| held.find_map(idle)).ok_or(Full::All)?)
        } else {
            None
        };
        if let Some(id) = instead_of {
            self.left(id);
        }
        let id = ConnectionId(self.next);
        self.next += 1;
        self.open.insert(id, network);
        self.change(network, |held| {
            held.waiting.insert(id);
        });
        Ok(Admitted { id, instead_of })
    }

    /// Records that a connection has made a request. It cannot be evicted while a request is in
    /// flight.
    pub(crate) fn requested(&mut self, id: ConnectionId) {
        if let Some(&network) = self.open.get(&id) {
            self.change(network, |held| {
                if held.waiting.remove(&id) {
                    held.served.insert(id);
                }
            });
        }
    }

    /// Removes a closed connection. Does nothing if it was already evicted.
    pub(crate) fn left(&mut self, id: ConnectionId) {
        if let Some(network) = self.open.remove(&id) {
            self.change(network, |held| {
                held.waiting.remove(&id);
                held.served.remove(&id);
            });
        }
    }

    /// Applies a change to one address's connections and updates the indexes.
    fn change(&mut self, network: Network, change: impl FnOnce(&mut Held)) {
        let held = self.networks.entry(network).or_default();
        if let Some(crowd) = held.crowd(network) {
            self.crowds.remove(&crowd);
        }
        self.holders.remove(&(held.open(), network));
        self.waiting -= held.waiting.len();
        change(held);
        self.waiting += held.waiting.len();
        self.crowds.extend(held.crowd(network));
        if held.open() == 0 {
            self.networks.remove(&network);
        } else {
            self.holders.insert((held.open(), network));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CAPS: Caps = Caps {
        all: 6,
        per_address: 4,
        waiting: 3,
    };

    fn host(last: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last])
    }

    /// Returns the ids of the new connection and of the evicted one.
    fn arrive(admission: &mut Admission, address: IpAddr) -> Result<(u64, Option<u64>), Full> {
        let admitted = admission.arrive(address, |_| false)?;
        Ok((admitted.id.0, admitted.instead_of.map(|id| id.0)))
    }

    #[test]
    fn beyond_those_that_may_wait_the_oldest_gives_way() {
        let mut admission = Admission::new(CAPS);
        for id in 0..3 {
            assert_eq!(arrive(&mut admission, host(1)), Ok((id, None)));
        }
        assert_eq!(arrive(&mut admission, host(1)), Ok((3, Some(0))));
        admission.requested(ConnectionId(1));
        assert_eq!(
            arrive(&mut admission, host(2)),
            Ok((4, None)),
            "one has made a request"
        );
        assert_eq!(
            arrive(&mut admission, host(2)),
            Ok((5, Some(2))),
            "and gives way no more"
        );
    }

    #[test]
    fn a_flood_closes_its_own_and_not_the_honest_one() {
        let mut admission = Admission::new(Caps {
            all: 20,
            per_address: 10,
            waiting: 8,
        });
        let honest = admission.arrive(host(9), |_| false).unwrap().id;
        for last in 0..200 {
            let admitted = admission.arrive(host(last % 3), |_| false).unwrap();
            assert_ne!(admitted.instead_of, Some(honest));
        }
        assert_eq!(admission.open.len(), 8);
        assert!(admission.open.contains_key(&honest));
    }

    #[test]
    fn an_address_is_refused_where_all_that_it_has_is_in_use() {
        let mut admission = Admission::new(CAPS);
        for id in 0..4 {
            assert_eq!(arrive(&mut admission, host(1)), Ok((id, None)));
            admission.requested(ConnectionId(id));
        }
        assert_eq!(arrive(&mut admission, host(1)), Err(Full::Address));
        assert_eq!(arrive(&mut admission, host(2)), Ok((4, None)));
        assert_eq!(arrive(&mut admission, host(2)), Ok((5, None)));
        assert_eq!(
            arrive(&mut admission, host(2)),
            Ok((6, Some(4))),
            "all are taken, and two wait"
        );
        admission.requested(ConnectionId(5));
        admission.requested(ConnectionId(6));
        assert_eq!(arrive(&mut admission, host(3)), Err(Full::All));
        admission.left(ConnectionId(0));
        assert_eq!(arrive(&mut admission, host(1)), Ok((7, None)));
        assert_eq!(
            arrive(&mut admission, host(1)),
            Ok((8, Some(7))),
            "it has one that waits"
        );
    }

    #[test]
    fn what_ended_is_forgotten_and_ending_twice_changes_nothing() {
        let mut admission = Admission::new(CAPS);
        let ids: Vec<ConnectionId> = (0..20)
            .map(|last| admission.arrive(host(last), |_| false).unwrap().id)
            .collect();
        for id in ids.iter().chain(&ids) {
            admission.left(*id);
            admission.requested(*id);
        }
        assert_eq!((admission.open.len(), admission.waiting), (0, 0));
        assert!(admission.networks.is_empty() && admission.crowds.is_empty());
        assert!(admission.holders.is_empty());
    }

    #[test]
    fn where_nobody_waits_an_idle_one_of_the_largest_crowd_gives_way() {
        let mut admission = Admission::new(CAPS);
        for (id, from) in [1, 1, 1, 2, 2, 3].into_iter().enumerate() {
            assert_eq!(arrive(&mut admission, host(from)), Ok((id as u64, None)));
            admission.requested(ConnectionId(id as u64));
        }
        let mut come = |from, idle: &[u64]| {
            let admitted = admission.arrive(host(from), |id| idle.contains(&id.0));
            let admitted = admitted.map(|admitted| (admitted.id, admitted.instead_of));
            if let Ok((id, _)) = admitted {
                admission.requested(id);
            }
            admitted.map(|(_, instead_of)| instead_of.map(|id| id.0))
        };
        assert_eq!(come(4, &[]), Err(Full::All));
        assert_eq!(come(4, &[5, 4, 2, 1]), Ok(Some(1)));
        assert_eq!(come(4, &[5]), Ok(Some(5)), "others are in use");
        assert_eq!(come(4, &[0]), Ok(Some(0)));
        assert_eq!(come(4, &[2]), Ok(Some(2)));
        assert_eq!(come(4, &[3, 4]), Err(Full::Address), "it has four of its own");
        assert_eq!(come(4, &[3, 8]), Ok(Some(8)));
    }

    #[test]
    fn a_host_is_one_address_however_many_it_gave_itself() {
        let network = |text: &str| Network::of(text.parse().unwrap());
        assert_eq!(network("2001:db8:1:2::1"), network("2001:db8:1:2:ffff:1:2:3"));
        assert_ne!(network("2001:db8:1:2::1"), network("2001:db8:1:3::1"));
        assert_eq!(network("::ffff:10.0.0.1"), network("10.0.0.1"));
        assert_ne!(network("10.0.0.1"), network("10.0.0.2"));
    }
}
