//! Divides a full broker's connections between users. One user alone may have them all, and gives
//! them up one by one to users who have fewer. The same holds within the limit of one address, such
//! as a load balancer's.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::hash::Hash;

use tidelog_types::UserName;

/// The connections that a super user gets, whatever others have.
const ADMIN_CONNECTIONS: usize = 4;

pub(super) struct Occupant<C> {
    pub(super) connection: C,
    pub(super) user: Option<UserName>,
    pub(super) protocol: &'static str,
    pub(super) is_consumer: bool,
    pub(super) is_busy: bool,
    pub(super) traffic_bytes: u64,
}

/// Returns the members of the largest group, and those of the newcomer's.
fn groups<'a, C, K: Hash + Eq>(
    all: Vec<&'a Occupant<C>>,
    new: &'a Occupant<C>,
    key: impl Fn(&'a Occupant<C>) -> K,
) -> [Vec<&'a Occupant<C>>; 2] {
    let mut groups = HashMap::<_, Vec<_>>::new();
    for one in all {
        groups.entry(key(one)).or_default().push(one);
    }
    let own = groups.remove(&key(new)).unwrap_or_default();
    [groups.into_values().max_by_key(Vec::len).unwrap_or_default(), own]
}

/// Returns the connection that gives way to a new one, or `None` if that is refused.
pub(super) fn to_close<C: Ord + Copy>(all: &[Occupant<C>], new: &Occupant<C>, is_admin: bool) -> Option<C> {
    let least_used = |group: &[&Occupant<C>]| {
        let least = group.iter().min_by_key(|one| {
            (
                one.is_consumer,
                one.is_busy,
                one.traffic_bytes,
                Reverse(one.connection),
            )
        });
        least.map(|one| one.connection)
    };
    let [largest, own] = groups(all.iter().collect(), new, |one| &one.user);
    if largest.len() > own.len() + 1 || (is_admin && own.len() < ADMIN_CONNECTIONS && !largest.is_empty()) {
        return least_used(&largest);
    }
    // A leak in one of a user's programs must leave room for its tools.
    let [largest, alike] = groups(own, new, |one| one.protocol);
    if largest.len() > alike.len() + 1 {
        return least_used(&largest);
    }
    alike
        .iter()
        .filter(|one| !one.is_busy)
        .map(|one| one.connection)
        .min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn busy(connection: u64, user: &str, protocol: &'static str) -> Occupant<u64> {
        Occupant {
            connection,
            user: user.parse().ok(),
            protocol,
            is_consumer: false,
            is_busy: true,
            traffic_bytes: connection % 3,
        }
    }

    #[test]
    fn largest_holder_gives_up_its_least_used_connection_and_gets_no_other() {
        let mut all: Vec<_> = (1..=5).map(|id| busy(id, "eve", "amqp")).collect();
        all.push(Occupant {
            is_busy: false,
            ..busy(6, "ada", "grpc")
        });
        let newcomers = [("ada", "grpc"), ("eve", "grpc"), ("eve", "amqp")];
        assert_eq!(
            newcomers.map(|(user, protocol)| to_close(&all, &busy(9, user, protocol), false)),
            [Some(3), Some(3), None]
        );
    }

    #[test]
    fn quiet_consumer_goes_last() {
        let all = [
            Occupant {
                is_consumer: true,
                ..busy(3, "eve", "amqp")
            },
            busy(2, "eve", "amqp"),
        ];
        assert_eq!(to_close(&all, &busy(9, "ada", "grpc"), false), Some(2));
    }

    #[test]
    fn among_equals_only_a_super_user_gets_in() {
        let (all, new) = ([busy(1, "eve", "amqp")], busy(2, "admin", "grpc"));
        assert_eq!(
            [false, true].map(|is_admin| to_close(&all, &new, is_admin)),
            [None, Some(1)]
        );
    }
}
