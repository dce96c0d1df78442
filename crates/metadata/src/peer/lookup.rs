//! Resolves a peer's host name for an error message. A missing or stale DNS entry would otherwise
//! look like a firewall.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// True unless "host:port" has an IP address as its host.
pub(super) fn is_name(address: &str) -> bool {
    address.parse::<SocketAddr>().is_err()
}

/// The result of resolving a peer's address.
#[derive(Debug)]
pub(super) enum Lookup {
    NotNeeded,
    Addresses(BTreeSet<IpAddr>),
    NoAddress,
    NoResponse,
}

impl Lookup {
    pub(super) async fn of(address: &str, timeout: Duration) -> Self {
        if !is_name(address) {
            return Self::NotNeeded;
        }
        match tokio::time::timeout(timeout, tokio::net::lookup_host(address)).await {
            Ok(Ok(found)) => Self::Addresses(found.map(|one| one.ip()).collect()),
            Ok(Err(_)) => Self::NoAddress,
            Err(_) => Self::NoResponse,
        }
    }

    /// Returns the cause of a failed dial, given the cause that the dial itself reported.
    pub(super) fn explain(&self, why: &str) -> String {
        match self {
            Self::NotNeeded => why.to_owned(),
            Self::Addresses(all) => {
                let all: Vec<_> = all.iter().map(IpAddr::to_string).collect();
                format!("{why}; the name resolves to {}", all.join(", "))
            }
            Self::NoAddress => "DNS returns no address for the name".to_owned(),
            Self::NoResponse => format!("{why}; DNS did not respond in time"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn explained(address: &str) -> String {
        Lookup::of(address, Duration::from_secs(10))
            .await
            .explain("timed out")
    }

    #[tokio::test]
    async fn failed_dial_names_resolved_address_or_its_absence() {
        assert_eq!(explained("127.0.0.1:7172").await, "timed out");
        let named = explained("localhost:7172").await;
        assert!(
            named.starts_with("timed out; the name resolves to 127.0.0.1"),
            "{named}"
        );
        // The NUL byte fails the lookup without a query to any server.
        assert_eq!(
            explained("no\0host:7172").await,
            "DNS returns no address for the name"
        );
    }
}
