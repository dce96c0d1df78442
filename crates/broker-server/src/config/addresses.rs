//! Parsing and validation of the addresses in flags and configuration files.

use serde::Serialize;
use tidelog_types::{BrokerId, HostPort, InvalidHostPort};

/// Error from parsing or validating an address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidAddress {
    #[error(transparent)]
    HostPort(#[from] InvalidHostPort),
    #[error("{0:?} is not a valid voter; use ID=HOST:PORT, e.g. 1=127.0.0.1:7172")]
    NotVoter(String),
    #[error("{0:?} is not a valid host; use a name without scheme and port, e.g. tidelog.example.org")]
    NotHost(String),
    /// The listener name is invalid.
    #[error("{0:?} is not a valid listener name; use 1 to 64 of a-z, A-Z, 0-9, '_' and '-'")]
    BadName(String),
}

/// A voter of the metadata quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Voter {
    pub id: BrokerId,
    /// Address of the voter's peer listener, "host:port".
    pub address: String,
}

/// A named listener for native or Kafka clients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ClientListener {
    /// Listener name. A client that connects to this listener is given the addresses of the other
    /// brokers' listeners of the same name.
    pub name: String,
    /// Bind address, "host:port". Port 0 picks any free port.
    pub bind: String,
    /// Address advertised to clients, "host:port". Defaults to the bound address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advertise: Option<String>,
}

impl ClientListener {
    /// Default name of a native listener.
    pub const DEFAULT_NAME: &'static str = "default";
    /// Default name of a Kafka listener.
    pub const KAFKA_NAME: &'static str = "kafka";
}

/// Validates a bind address and returns its port. Port 0 means any free port.
pub(super) fn check_bind(text: &str) -> Result<u16, InvalidAddress> {
    Ok(HostPort::parse_bind(text)?.port())
}

/// Validates an advertised address.
pub(super) fn check_advertised(text: &str) -> Result<(), InvalidAddress> {
    text.parse::<HostPort>()?;
    Ok(())
}

/// Validates a host name that has no port.
pub(super) fn check_host(text: &str) -> Result<(), InvalidAddress> {
    let host = HostPort::parse_bind(&format!("{text}:0"));
    host.map(|_| ())
        .map_err(|_| InvalidAddress::NotHost(text.to_owned()))
}

/// True for a wildcard address such as 0.0.0.0. It can be bound, but other hosts cannot connect to
/// it.
pub(super) fn is_unspecified(host_port: &str) -> bool {
    HostPort::parse_bind(host_port).is_ok_and(|address| address.is_unspecified())
}

/// True if only this host can connect to the address.
pub(super) fn is_loopback(host_port: &str) -> bool {
    HostPort::parse_bind(host_port).is_ok_and(|address| address.is_loopback())
}

/// Parses `[NAME=]BIND[@ADVERTISED]`. `unnamed` is the name to use if the text has none.
pub fn parse_client_listener(text: &str, unnamed: &str) -> Result<ClientListener, InvalidAddress> {
    let (name, rest) = text.split_once('=').unwrap_or((unnamed, text));
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-');
    if !(1..=64).contains(&name.len()) || !name.chars().all(allowed) {
        return Err(InvalidAddress::BadName(name.to_owned()));
    }
    let (bind, advertise) = match rest.split_once('@') {
        Some((bind, advertise)) => (bind, Some(advertise.to_owned())),
        None => (rest, None),
    };
    check_bind(bind)?;
    if let Some(advertise) = &advertise {
        check_advertised(advertise)?;
    }
    Ok(ClientListener {
        name: name.to_owned(),
        bind: bind.to_owned(),
        advertise,
    })
}

/// Parses voters, each written as `1=host:port`.
pub fn parse_voters<S: AsRef<str>>(texts: &[S]) -> Result<Vec<Voter>, InvalidAddress> {
    texts.iter().map(|text| parse_voter(text.as_ref())).collect()
}

fn parse_voter(text: &str) -> Result<Voter, InvalidAddress> {
    let wrong = || InvalidAddress::NotVoter(text.to_owned());
    let (id, address) = text.split_once('=').ok_or_else(wrong)?;
    let id = id.trim().parse().ok().and_then(BrokerId::new).ok_or_else(wrong)?;
    check_advertised(address)?;
    Ok(Voter {
        id,
        address: address.to_owned(),
    })
}
