//! The identity of a request's caller.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use tidelog_cluster::image::{ClusterImage, TopicImage};
use tidelog_fair::Party;
use tidelog_group::starts::Reader;
use tidelog_types::{AclOperation, BrokerId, ErrorCode, Offset, PartitionIndex, Refusal, UserName};

use super::authorizer::Authorizer;
use super::next_fetches::NextFetches;
use super::teams::Teams;

/// Maximum stored length of a client id, in bytes. A client may send an id of any length, and the
/// id stays in memory for the lifetime of its stream.
const MAX_CLIENT_ID_BYTES: usize = 255;

/// The caller of a request and the listener that it used. All requests of a stream have the same
/// caller.
#[derive(Debug, Clone)]
pub struct Caller {
    /// The listener that received the call. Responses contain this listener's addresses.
    pub listener: Listener,
    /// The identity that the listener assigns to the caller.
    pub principal: Principal,
    /// Checks whether the login behind `principal` still holds. `None` if there is no login.
    pub login: Option<LoginCheck>,
    /// Set by [`Caller::by_cluster_right`].
    pub cluster_right: Option<AclOperation>,
    /// True if the caller may see internal topics. False for Kafka clients, because these topics
    /// use Tidelog's own record format, which Kafka's tools would misread.
    pub sees_internal_topics: bool,
    /// The client's name for itself, for logs and group descriptions. Empty if it sent none. See
    /// [`client_id`].
    pub client_id: Arc<str>,
    /// The caller's IP address, or `None` if the transport does not provide it.
    pub address: Option<IpAddr>,
    /// The caller's port, which tells its connection from others. 0 without an address.
    pub port: u16,
    /// Set for a connection whose reader may keep its positions when a topic is created again.
    pub next_fetches: Option<Arc<NextFetches>>,
}

/// Truncates a client id to its first [`MAX_CLIENT_ID_BYTES`] for storage.
pub fn client_id(named: &str) -> Arc<str> {
    named[..named.floor_char_boundary(MAX_CLIENT_ID_BYTES)].into()
}

/// The identity that a listener assigns to a caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Principal {
    /// An unauthenticated client. Kafka calls it `User:ANONYMOUS`.
    Anonymous,
    /// A client that has logged in, by certificate, password or token.
    User(UserName),
    /// A user with the token of a console login. It has the user's rights, but may not change
    /// users, tokens or rules, because it could then outlast its twelve hours.
    ConsoleUser(UserName),
    /// A user of an identity provider. With `is_console`, it is limited like a `ConsoleUser`.
    Issued {
        user: UserName,
        teams: Teams,
        is_console: bool,
    },
    /// A broker of this cluster.
    Broker,
}

impl Principal {
    /// Returns the party of this principal on a connection from `remote`.
    pub fn party(&self, remote: Option<SocketAddr>) -> Party {
        match (self.user(), remote) {
            (Some(user), _) => Party::User(user.clone()),
            (None, Some(remote)) if *self == Self::Anonymous => Party::Connection(remote),
            (None, _) => Party::Brokers,
        }
    }

    pub const fn user(&self) -> Option<&UserName> {
        match self {
            Self::User(user) | Self::ConsoleUser(user) | Self::Issued { user, .. } => Some(user),
            Self::Anonymous | Self::Broker => None,
        }
    }

    pub fn teams(&self) -> &Teams {
        match self {
            Self::Issued { teams, .. } => teams,
            _ => Teams::none(),
        }
    }

    pub(super) const fn is_console(&self) -> bool {
        matches!(self, Self::ConsoleUser(_) | Self::Issued { is_console: true, .. })
    }
}

/// Checks whether a login is valid by this broker's current metadata.
#[derive(Clone)]
pub struct LoginCheck(Arc<dyn Fn() -> bool + Send + Sync>);

impl LoginCheck {
    /// Wraps a function that returns false once the login has ended.
    pub fn new(is_valid: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self(Arc::new(is_valid))
    }
}

impl fmt::Debug for LoginCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LoginCheck").finish_non_exhaustive()
    }
}

/// A client listener, identified by its name.
#[derive(Debug, Clone)]
pub struct Listener {
    name: Arc<str>,
    /// `None` for the peer listener. There, brokers have every right and other callers have none.
    pub authorizer: Option<Arc<Authorizer>>,
}

impl Caller {
    /// Refuses a caller whose login has ended since its request arrived.
    pub(in crate::service) fn check_login(&self) -> Result<(), Refusal> {
        if self.login.as_ref().is_none_or(|LoginCheck(is_valid)| is_valid()) {
            return Ok(());
        }
        let text =
            "nothing was changed, because the user or credential of this login was removed or has expired";
        Err(Refusal::new(ErrorCode::SaslAuthenticationFailed, text).with_advice("log in again"))
    }

    /// True if the caller came with an identity provider's token that is no longer valid.
    pub(in crate::service) fn has_ended_token(&self) -> bool {
        matches!(self.principal, Principal::Issued { .. }) && self.check_login().is_err()
    }

    /// Returns the party whose shares of memory and CPU time the call uses.
    pub fn party(&self) -> Party {
        self.principal
            .party(self.address.map(|address| (address, self.port).into()))
    }

    /// Returns the identity under which leaders note where this caller starts to read.
    pub(in crate::service) fn reader(&self) -> Reader {
        Reader {
            user: self.principal.user().cloned(),
            client_id: Arc::clone(&self.client_id),
            host: self.host(),
        }
    }

    /// Notes where the caller will fetch next, if its connection remembers that.
    pub(in crate::service) fn note_next_fetch(
        &self,
        partition: (&TopicImage, PartitionIndex),
        offset: Offset,
    ) {
        if let Some(next) = &self.next_fetches {
            next.set(|| (self.reader(), self.port), partition, offset);
        }
    }

    /// Returns the caller's host, or an empty string if it is unknown.
    pub fn host(&self) -> String {
        self.address.map_or_default(|address| address.to_string())
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.principal.user(), &*self.client_id) {
            (Some(user), "") => write!(f, "user {user}")?,
            (Some(user), id) => write!(f, "user {user} with client {id:?}")?,
            _ if self.principal == Principal::Broker => f.write_str("a broker")?,
            (None, "") => f.write_str("a client")?,
            (None, id) => write!(f, "client {id:?}")?,
        }
        match self.address {
            Some(address) => write!(f, " at {address}"),
            None => Ok(()),
        }
    }
}

impl Listener {
    /// Refers to the peer listener.
    pub fn for_brokers() -> Self {
        Self {
            name: "peer".into(),
            authorizer: None,
        }
    }

    /// Refers to the client listener with this name, whose callers need rights.
    pub fn for_clients(name: &str, authorizer: &Arc<Authorizer>) -> Self {
        Self {
            name: name.into(),
            authorizer: Some(Arc::clone(authorizer)),
        }
    }

    /// Returns a broker's "host:port" for this listener, or an empty string if the broker has no
    /// listener of this name.
    pub fn address(&self, image: &ClusterImage, broker: BrokerId) -> String {
        let address = image
            .broker(broker)
            .and_then(|broker| broker.listener_address(&self.name));
        address.unwrap_or_default().to_owned()
    }
}

#[cfg(any(test, feature = "testing"))]
impl Caller {
    /// A client of the listener `default`, for tests.
    pub fn test() -> Self {
        Self {
            listener: Listener::for_clients("default", &Authorizer::open()),
            principal: Principal::Anonymous,
            login: None,
            cluster_right: None,
            sees_internal_topics: true,
            client_id: "test".into(),
            address: None,
            port: 0,
            next_fetches: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_client_id_is_truncated() {
        assert_eq!(&*client_id("billing"), "billing");
        let kept = client_id(&"ü".repeat(1_000_000));
        assert_eq!(kept.len(), MAX_CLIENT_ID_BYTES - 1);
    }

    #[test]
    fn display_names_client_and_host() {
        let mut caller = Caller::test();
        assert_eq!(caller.to_string(), "client \"test\"");
        caller.address = "10.1.2.3".parse().ok();
        assert_eq!(caller.to_string(), "client \"test\" at 10.1.2.3");
        caller.client_id = "".into();
        assert_eq!(caller.to_string(), "a client at 10.1.2.3");
        caller.principal = Principal::Broker;
        assert_eq!(caller.to_string(), "a broker at 10.1.2.3");
        assert_eq!(caller.host(), "10.1.2.3");
    }
}
