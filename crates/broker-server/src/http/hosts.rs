//! Host names that the HTTP listener accepts, as a defence against DNS rebinding.
//!
//! A malicious web page can point its own DNS name at a broker's address, and then read the
//! broker's responses through the browser. Such a request can be detected, because its `Host`
//! header still carries the page's name.

use std::collections::BTreeSet;
use std::net::IpAddr;

use axum::http::uri::Authority;
use axum::http::{HeaderMap, StatusCode, Uri, header};
use tidelog_types::HostPort;

/// Host names of this broker and its cluster. IP addresses and `localhost` are always accepted.
#[derive(Debug, Clone, Default)]
pub struct Hosts(BTreeSet<String>);

impl Hosts {
    /// Accepts `names` and the host part of each "host:port" in `addresses`.
    pub fn new<'a>(
        names: impl IntoIterator<Item = &'a str>,
        addresses: impl IntoIterator<Item = &'a str>,
    ) -> Self {
        let parsed = addresses
            .into_iter()
            .filter_map(|address| HostPort::parse_bind(address).ok());
        let hosts = parsed.map(|address| address.host().to_ascii_lowercase());
        let names = names.into_iter().map(str::to_ascii_lowercase);
        Self(hosts.chain(names).collect())
    }

    /// Refuses a request with no host, several hosts, or an unknown host.
    pub(crate) fn check(&self, uri: &Uri, headers: &HeaderMap) -> Result<(), (StatusCode, String)> {
        let mut given = headers.get_all(header::HOST).iter();
        let (first, more) = (given.next(), given.next().is_some());
        // HTTP/2 requests and proxy requests carry the host in the URI.
        let named = match (uri.authority(), first) {
            _ if more => None,
            (authority, Some(host)) => {
                let host = host.to_str().ok().and_then(|host| host.parse().ok());
                host.map(|host: Authority| (authority.cloned().unwrap_or_else(|| host.clone()), host))
            }
            (Some(authority), None) => Some((authority.clone(), authority.clone())),
            (None, None) => None,
        };
        let Some((target, host)) = named else {
            let text = "the request must have exactly one valid `Host` header\n";
            return Err((StatusCode::BAD_REQUEST, text.to_owned()));
        };
        match [target, host].iter().find(|host| !self.has(host)) {
            None => Ok(()),
            Some(other) => {
                let text = format!(
                    "host {:?} is not allowed; use the broker's IP address, or add the name to \
                     listeners.http.allowed_hosts\n",
                    other.host()
                );
                Err((StatusCode::MISDIRECTED_REQUEST, text))
            }
        }
    }

    fn has(&self, authority: &Authority) -> bool {
        let host = authority.host().to_ascii_lowercase();
        let literal = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        literal.unwrap_or(&host).parse::<IpAddr>().is_ok() || host == "localhost" || self.0.contains(&host)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(uri: &str, hosts: &[&str]) -> u16 {
        let known = Hosts::new(["Tidelog.example"], ["alpha:7171", "[::1]:7172", "0.0.0.0:7173"]);
        let mut headers = HeaderMap::new();
        for host in hosts {
            headers.append(header::HOST, host.parse().unwrap());
        }
        let checked = known.check(&uri.parse().unwrap(), &headers);
        checked.map_or_else(|(code, _)| code.as_u16(), |()| 200)
    }

    #[test]
    fn request_must_name_one_known_host() {
        for host in [
            "127.0.0.1:7173",
            "10.1.2.3",
            "[2001:db8::1]:7173",
            "localhost:7173",
            "LOCALHOST",
            "alpha",
            "ALPHA:7173",
            "tidelog.example:80",
        ] {
            assert_eq!(code("/readyz", &[host]), 200, "{host}");
        }
        for other in [
            "evil.example",
            "127.0.0.1.evil.example:7173",
            "alpha.evil",
            "x@evil",
        ] {
            assert_eq!(code("/readyz", &[other]), 421, "{other}");
        }
        for wrong in [&[][..], &["alpha", "alpha"], &[""], &["a b"]] {
            assert_eq!(code("/readyz", wrong), 400, "{wrong:?}");
        }
    }

    #[test]
    fn host_in_uri_is_checked_too() {
        assert_eq!(code("http://alpha:7173/readyz", &[]), 200, "as in HTTP/2");
        assert_eq!(code("http://alpha/readyz", &["alpha"]), 200);
        assert_eq!(code("http://evil.example/readyz", &["alpha"]), 421);
        assert_eq!(code("http://alpha/readyz", &["evil.example"]), 421);
    }
}
