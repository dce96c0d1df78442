//! Metrics of the access keys and tokens that expire next.

use std::collections::BTreeSet;

use prometheus_client::encoding::text::encode_registry;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tidelog_cluster::security::{SecurityImage, Token};

/// Maximum number of users in each metric.
const MAX_USERS: usize = 100;

/// Renders the next expiry among each user's access keys, and among each user's tokens.
pub fn expose_credentials(security: &SecurityImage, now_ms: i64) -> String {
    let (mut registry, mut text) = (Registry::with_prefix("tidelog"), String::new());
    registry.register(
        "access_key_expiry_timestamp_seconds",
        "Time at which the next of a user's access keys expires",
        soonest(security.access_keys(None).map(|(_, terms)| terms), now_ms),
    );
    registry.register(
        "token_expiry_timestamp_seconds",
        "Time at which the next of a user's tokens expires",
        soonest(security.tokens(None).map(|(_, token)| token), now_ms),
    );
    encode_registry(&mut text, &registry).expect("writing to a string cannot fail");
    text
}

fn soonest<'a>(
    all: impl Iterator<Item = &'a Token>,
    now_ms: i64,
) -> Family<[(&'static str, String); 1], Gauge> {
    let mut valid: Vec<_> = all.filter(|one| one.expires_ms > now_ms).collect();
    valid.sort_by_key(|one| one.expires_ms);
    let (gauges, mut users) = (Family::<_, Gauge>::default(), BTreeSet::new());
    for one in valid
        .into_iter()
        .filter(|one| users.insert(&one.user))
        .take(MAX_USERS)
    {
        gauges
            .get_or_create(&[("user", one.user.to_string())])
            .set(one.expires_ms / 1000);
    }
    gauges
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_expiry_is_shown_for_the_most_urgent_users() {
        let token = |user: i64, seconds: i64| Token {
            user: format!("u{user}").parse().unwrap(),
            expires_ms: seconds * 1000,
            note: String::new(),
        };
        let all: Vec<_> = (0..=100)
            .flat_map(|user| [5, 900, 20 + user].map(|end| token(user, end)))
            .collect();
        let gauges = soonest(all.iter(), 10_000);
        let shown = |user: &str| gauges.get_or_create(&[("user", user.to_owned())]).get();
        assert_eq!(["u0", "u99", "u100"].map(shown), [20, 119, 0]);
    }
}
