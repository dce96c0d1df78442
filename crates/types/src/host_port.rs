//! Host and port addresses, as written in flags and files and as advertised by brokers.

use std::fmt;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use thiserror::Error;

use crate::advice::HasAdvice;

/// Maximum length of a host name, in bytes (RFC 1035).
const MAX_HOST_LEN: usize = 253;
/// Maximum length of one dot-separated label of a host name, in bytes.
const MAX_LABEL_LEN: usize = 63;
/// Maximum number of input characters quoted in an error. This keeps the error short even if the
/// input is very long.
const MAX_SHOWN: usize = 300;

/// A network address. When parsed from `host:port`, the port is never 0, so the address can be
/// connected to.
///
/// The host is a name, an IPv4 address, or an IPv6 address in brackets. Schemes, paths and user
/// names are refused: as in Kafka, brokers are not addressed by URL.
///
/// ```
/// use tidelog_types::HostPort;
///
/// let broker: HostPort = "[::1]:7171".parse()?;
/// assert_eq!((broker.host(), broker.port()), ("::1", 7171));
/// assert!("localhost".parse::<HostPort>().is_err());
/// # Ok::<(), tidelog_types::InvalidHostPort>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostPort {
    host: Host,
    port: u16,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Host {
    /// A name or an IPv4 address, as it was written.
    Plain(String),
    V6(String),
}

/// An error from parsing an address.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum InvalidHostPort {
    /// The host or the port is missing.
    #[error("{0:?} is not a valid address; {advice}", advice = self.advice())]
    NotHostPort(String),
    /// The port is not a valid port number.
    #[error("{0:?}: the port must be a number from 1 to 65535")]
    BadPort(String),
    /// The host is neither a name nor a literal address.
    #[error("{0:?}: the host must be a host name, an IPv4 address, or an IPv6 address in brackets")]
    BadHost(String),
    /// The text is a URL with a non-TLS scheme.
    #[error("{0:?} is a URL; {advice}", advice = self.advice())]
    Scheme(String),
    /// The text is a URL with a TLS scheme.
    #[error("{0:?} is a URL; {advice}", advice = self.advice())]
    Tls(String),
}

impl HasAdvice for InvalidHostPort {
    fn advice(&self) -> &str {
        match self {
            Self::NotHostPort(_) => "use host:port, e.g. 127.0.0.1:7171 or [::1]:7171",
            Self::Scheme(_) => "use host:port without a scheme, e.g. 127.0.0.1:7171",
            Self::Tls(_) => "use host:port without a scheme. TLS is enabled by configuring certificates",
            Self::BadPort(_) | Self::BadHost(_) => "",
        }
    }
}

impl HostPort {
    /// Parses an address to bind to. Unlike in an address to connect to, port 0 is allowed and
    /// means any port.
    pub fn parse_bind(text: &str) -> Result<Self, InvalidHostPort> {
        let shown = || text.chars().take(MAX_SHOWN).collect::<String>();
        if let Some((scheme, _)) = text.split_once("://") {
            let tls = ["https", "ssl", "tls", "grpcs"]
                .iter()
                .any(|name| scheme.eq_ignore_ascii_case(name));
            return Err(if tls {
                InvalidHostPort::Tls(shown())
            } else {
                InvalidHostPort::Scheme(shown())
            });
        }
        let (host, port) = match text.strip_prefix('[') {
            Some(rest) => {
                let (host, port) = rest
                    .split_once("]:")
                    .ok_or_else(|| InvalidHostPort::NotHostPort(shown()))?;
                let v6: Ipv6Addr = host.parse().map_err(|_| InvalidHostPort::BadHost(shown()))?;
                (Host::V6(v6.to_string()), port)
            }
            None => {
                let (host, port) = text
                    .rsplit_once(':')
                    .filter(|(host, port)| !host.is_empty() && !port.is_empty())
                    .ok_or_else(|| InvalidHostPort::NotHostPort(shown()))?;
                if !is_host(host) {
                    return Err(InvalidHostPort::BadHost(shown()));
                }
                (Host::Plain(host.to_owned()), port)
            }
        };
        // Require digits only, because `parse` would also accept "+80".
        let is_number = !port.is_empty() && port.bytes().all(|c| c.is_ascii_digit());
        let port = port.parse().ok().filter(|_| is_number);
        let port = port.ok_or_else(|| InvalidHostPort::BadPort(shown()))?;
        Ok(Self { host, port })
    }

    /// The host: a name or a literal address, without brackets.
    pub fn host(&self) -> &str {
        match &self.host {
            Host::Plain(host) | Host::V6(host) => host,
        }
    }

    /// The port, from 1 to 65535. An address from `parse_bind` may also have port 0.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// True for a wildcard address such as 0.0.0.0. It can be bound, but other hosts cannot connect
    /// to it.
    pub fn is_unspecified(&self) -> bool {
        match &self.host {
            Host::Plain(host) => host.parse::<Ipv4Addr>().is_ok_and(|v4| v4.is_unspecified()),
            Host::V6(host) => host.parse::<Ipv6Addr>().is_ok_and(|v6| v6.is_unspecified()),
        }
    }
}

impl HostPort {
    /// True for a loopback address or `localhost`, which only this host can connect to.
    pub fn is_loopback(&self) -> bool {
        match &self.host {
            Host::Plain(host) => {
                host.eq_ignore_ascii_case("localhost")
                    || host.parse::<Ipv4Addr>().is_ok_and(|v4| v4.is_loopback())
            }
            Host::V6(host) => host.parse::<Ipv6Addr>().is_ok_and(|v6| v6.is_loopback()),
        }
    }
}

/// True for an IPv4 address, or a name of dot-separated labels made of letters, digits, '-' and
/// '_'. A host whose last label is numeric must be an IPv4 address (RFC 3696).
fn is_host(host: &str) -> bool {
    let name = host.strip_suffix('.').unwrap_or(host);
    let label = |label: &str| {
        (1..=MAX_LABEL_LEN).contains(&label.len())
            && label
                .bytes()
                .all(|c| c.is_ascii_alphanumeric() || matches!(c, b'-' | b'_'))
    };
    let last = name.rsplit('.').next().unwrap_or_default();
    if last.bytes().all(|c| c.is_ascii_digit()) {
        return host.parse::<Ipv4Addr>().is_ok();
    }
    host.len() <= MAX_HOST_LEN && name.split('.').all(label)
}

impl FromStr for HostPort {
    type Err = InvalidHostPort;

    fn from_str(text: &str) -> Result<Self, InvalidHostPort> {
        let address = Self::parse_bind(text)?;
        if address.port == 0 {
            return Err(InvalidHostPort::BadPort(text.chars().take(MAX_SHOWN).collect()));
        }
        Ok(address)
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.host {
            Host::Plain(host) => write!(f, "{host}:{}", self.port),
            Host::V6(host) => write!(f, "[{host}]:{}", self.port),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn parse(text: &str) -> Result<HostPort, InvalidHostPort> {
        text.parse()
    }

    #[test]
    fn names_and_ip_addresses_round_trip() {
        for text in [
            "localhost:7171",
            "broker_1.flights-2.example:1",
            "example.com.:65535",
            "10.0.0.1:7171",
            "[::1]:7171",
            "[fe80::1:2]:80",
            "7.example:80",
        ] {
            assert_eq!(parse(text).unwrap().to_string(), text);
        }
        let address = parse("[0:0:0:0:0:0:0:1]:7171").unwrap();
        assert_eq!((address.host(), address.port()), ("::1", 7171));
    }

    #[test]
    fn invalid_address_is_refused_with_reason() {
        let not = |text: &str| parse(text).unwrap_err();
        for text in ["", "HOST", "host:", ":7171", "[::1]", "[::1]7171", "["] {
            assert_eq!(not(text), InvalidHostPort::NotHostPort(text.to_owned()));
        }
        for text in [
            "h:0", "h:99999", "h:65536", "h:-1", "h:+80", "h:http", "h:80/", "[::1]:", "[::1]:x",
        ] {
            assert_eq!(not(text), InvalidHostPort::BadPort(text.to_owned()));
        }
        for text in [
            "::1:7171",
            "a b:1",
            "user@host:1",
            "a..b:1",
            ".:1",
            "300.1.1.1:1",
            "1.2.3:1",
            "[nowhere]:1",
            "[10.0.0.1]:1",
            "ho/st:1",
            "höst:1",
        ] {
            assert_eq!(not(text), InvalidHostPort::BadHost(text.to_owned()));
        }
        let long = format!("{}:1", "a.".repeat(200));
        assert_matches!(not(&long), InvalidHostPort::BadHost(shown) if shown.len() == MAX_SHOWN);
    }

    #[test]
    fn urls_are_refused_with_tls_hint() {
        for text in ["http://h:7171", "kafka://h:1", "://"] {
            assert_eq!(parse(text), Err(InvalidHostPort::Scheme(text.to_owned())));
        }
        for text in ["https://h:7171", "HTTPS://h", "ssl://h:1"] {
            let error = parse(text).unwrap_err();
            assert!(
                error
                    .to_string()
                    .contains("TLS is enabled by configuring certificates"),
                "{error}"
            );
        }
    }

    #[test]
    fn port_zero_and_wildcard_are_for_binding() {
        assert_eq!(HostPort::parse_bind("0.0.0.0:0").unwrap().port(), 0);
        for here in ["127.0.0.1:1", "127.9.9.9:1", "localhost:1", "[::1]:1"] {
            assert!(HostPort::parse_bind(here).unwrap().is_loopback(), "{here}");
        }
        for open in ["0.0.0.0:1", "[::]:1", "10.0.0.1:1", "alpha:1"] {
            assert!(!HostPort::parse_bind(open).unwrap().is_loopback(), "{open}");
        }
        for everywhere in ["0.0.0.0:1", "[::]:1", "[0::0]:1"] {
            assert!(parse(everywhere).unwrap().is_unspecified(), "{everywhere}");
        }
        assert!(!parse("localhost:1").unwrap().is_unspecified());
        assert!(HostPort::parse_bind("h:99999").is_err());
    }
}
