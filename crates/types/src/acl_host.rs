//! The clients that an access rule applies to: one address, or a network.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use thiserror::Error;

/// Length of the longest spelling of an IPv6 address.
const MAX_ADDRESS_BYTES: usize = 45;

/// One IP address, or a network in CIDR notation such as `10.0.0.0/8`.
///
/// A host keeps the address that it was written with, and its spelling, so that tools find the rule
/// that they added. Two spellings of one address are equal. As in Kafka, a network of one family
/// contains no address of the other.
#[derive(Clone, Copy)]
pub struct AclHost {
    address: IpAddr,
    prefix_length: Option<u8>,
    /// The parsed text of the address, padded with spaces.
    spelling: Option<[u8; MAX_ADDRESS_BYTES]>,
}

/// An error from making an [`AclHost`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum InvalidAclHost {
    /// The text is neither an address nor a network.
    #[error("an ACL rule's host must be an IP address such as 10.0.0.7, or a network such as 10.0.0.0/8")]
    Syntax,
    /// The prefix is longer than the address. Holds the address's length in bits.
    #[error("the network prefix is too long for the address; use a length from 0 to {0}")]
    PrefixLength(u8),
    /// An IPv4 network is written as IPv6.
    #[error(
        "an IPv4-mapped network (prefix ::ffff:) matches no client; write it as IPv4, such as 10.0.0.0/8"
    )]
    Mapped,
}

impl AclHost {
    /// Returns the network of the addresses whose first `prefix_length` bits equal `address`'s.
    pub fn network(address: IpAddr, prefix_length: u8) -> Result<Self, InvalidAclHost> {
        let bits = if address.is_ipv4() { 32 } else { 128 };
        if address != address.to_canonical() {
            return Err(InvalidAclHost::Mapped);
        }
        if prefix_length > bits {
            return Err(InvalidAclHost::PrefixLength(bits));
        }
        Ok(Self {
            address,
            prefix_length: Some(prefix_length),
            spelling: None,
        })
    }

    /// The address, or the network's address as it was written.
    pub const fn address(self) -> IpAddr {
        self.address
    }

    /// The address in the spelling that it was parsed from.
    pub fn address_text(self) -> String {
        self.spelling.map_or_else(
            || self.address.to_string(),
            |text| String::from_utf8_lossy(text.trim_ascii_end()).into_owned(),
        )
    }

    const fn key(&self) -> (IpAddr, Option<u8>) {
        (self.address, self.prefix_length)
    }

    /// The length of the network's prefix in bits, or `None` for one address.
    pub const fn prefix_length(self) -> Option<u8> {
        self.prefix_length
    }

    /// Returns `address` with all but its first `prefix_length` bits cleared.
    pub fn prefix_of(address: IpAddr, prefix_length: u8) -> IpAddr {
        let rest = u128::MAX.checked_shr(prefix_length.into()).unwrap_or(0);
        match address {
            IpAddr::V4(address) => Ipv4Addr::from_bits(address.to_bits() & !((rest >> 96) as u32)).into(),
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & !rest).into(),
        }
    }
}

impl From<IpAddr> for AclHost {
    fn from(address: IpAddr) -> Self {
        Self {
            address: address.to_canonical(),
            prefix_length: None,
            spelling: None,
        }
    }
}

impl FromStr for AclHost {
    type Err = InvalidAclHost;

    fn from_str(text: &str) -> Result<Self, InvalidAclHost> {
        let (text, length) = text
            .split_once('/')
            .map_or((text, None), |(text, length)| (text, Some(length)));
        let address: IpAddr = text.parse().map_err(|_| InvalidAclHost::Syntax)?;
        let host = match length.map(str::parse::<u32>) {
            None => address.into(),
            Some(Ok(length)) => Self::network(address, u8::try_from(length).unwrap_or(u8::MAX))?,
            Some(Err(_)) => return Err(InvalidAclHost::Syntax),
        };
        let spelling = format!("{text:MAX_ADDRESS_BYTES$}").into_bytes().try_into().ok();
        Ok(Self { spelling, ..host })
    }
}

impl fmt::Display for AclHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.prefix_length {
            Some(length) => write!(f, "{}/{length}", self.address_text()),
            None => f.pad(&self.address_text()),
        }
    }
}

impl fmt::Debug for AclHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AclHost({self})")
    }
}

impl PartialEq for AclHost {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl Eq for AclHost {}

impl PartialOrd for AclHost {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for AclHost {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key().cmp(&other.key())
    }
}

impl Hash for AclHost {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.key().hash(state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_reads_back_as_it_was_written() {
        for text in [
            "10.0.0.7",
            "10.1.2.3/8",
            "0.0.0.0/0",
            "10.0.0.7/32",
            "2001:db8::/32",
            "0:0:0:0:0:0:0:1",
            "2001:0DB8:0:0::/32",
            "0000:0000:0000:0000:0000:ffff:192.168.100.200",
        ] {
            assert_eq!(text.parse::<AclHost>().unwrap().to_string(), text);
        }
        assert_eq!("::ffff:10.0.0.7".parse::<AclHost>(), "10.0.0.7".parse());
        assert_eq!("0:0:0:0:0:0:0:1".parse::<AclHost>(), "::1".parse());
    }

    #[test]
    fn wrong_host_is_refused_with_its_cause() {
        use InvalidAclHost::{Mapped, PrefixLength, Syntax};
        for (text, error) in [
            ("example.com/24", Syntax),
            ("10.0.0.0/", Syntax),
            ("10.0.0.0/255.0.0.0", Syntax),
            ("10.0.0.0/33", PrefixLength(32)),
            ("::/1000", PrefixLength(128)),
            ("::ffff:10.0.0.0/104", Mapped),
        ] {
            assert_eq!(text.parse::<AclHost>(), Err(error), "{text}");
        }
    }

    #[test]
    fn prefix_clears_the_other_bits() {
        let prefix = |text: &str, length| AclHost::prefix_of(text.parse().unwrap(), length).to_string();
        let lengths = [0, 9, 32, 64].map(|length| prefix("10.255.2.3", length));
        assert_eq!(lengths, ["0.0.0.0", "10.128.0.0", "10.255.2.3", "10.255.2.3"]);
        let lengths = [0, 32, 128].map(|length| prefix("2001:db8::1", length));
        assert_eq!(lengths, ["::", "2001:db8::", "2001:db8::1"]);
    }
}
