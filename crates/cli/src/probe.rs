//! A minimal GET for a broker's HTTP listener. A container health check runs this every two
//! seconds, so it avoids a full HTTP client.

use std::io::{Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use tidelog_types::HostPort;

use crate::exit::{Exit, Failure};

/// Maximum number of response bytes that are read.
const MAX_RESPONSE_BYTES: u64 = 64 * 1024;

/// The status and body of an HTTP response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Response {
    /// The status code, such as 200.
    pub(crate) status: u16,
    pub(crate) body: String,
}

/// Requests a path from `host:port`. Blocks for at most about `timeout`.
pub(crate) fn get(address: &str, path: &str, timeout: Duration) -> Result<Response, Failure> {
    if let Err(error) = address.parse::<HostPort>() {
        return Err(Failure::usage(format!("--http: {error}")));
    }
    let unreachable = |error: std::io::Error| {
        Failure::new(
            Exit::Unreachable,
            format!(
                "cannot reach http://{address}: {error}; check that the broker is running and that --http \
                 is correct"
            ),
        )
    };
    let mut stream = connect(address, timeout).map_err(unreachable)?;
    stream.set_read_timeout(Some(timeout)).map_err(unreachable)?;
    stream.set_write_timeout(Some(timeout)).map_err(unreachable)?;
    let request = format!("GET {path} HTTP/1.0\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).map_err(unreachable)?;
    let mut text = Vec::new();
    stream
        .take(MAX_RESPONSE_BYTES)
        .read_to_end(&mut text)
        .map_err(unreachable)?;
    parse(&String::from_utf8_lossy(&text)).ok_or_else(|| {
        Failure::new(
            Exit::Failed,
            format!("the server at {address} does not speak HTTP; set --http to the broker's HTTP listener"),
        )
    })
}

fn connect(address: &str, timeout: Duration) -> std::io::Result<TcpStream> {
    let mut last = std::io::Error::from(std::io::ErrorKind::AddrNotAvailable);
    for candidate in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&candidate, timeout) {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}

fn parse(text: &str) -> Option<Response> {
    let (head, body) = text.split_once("\r\n\r\n")?;
    let mut words = head.lines().next()?.split_whitespace();
    if !words.next()?.starts_with("HTTP/") {
        return None;
    }
    Some(Response {
        status: words.next()?.parse().ok()?,
        body: body.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_parses_into_status_and_body() {
        let response = parse("HTTP/1.0 503 Service Unavailable\r\ncontent-length: 2\r\n\r\n{}").unwrap();
        assert_eq!(
            response,
            Response {
                status: 503,
                body: "{}".to_owned()
            }
        );
        assert_eq!(parse("SSH-2.0-OpenSSH\r\n\r\n"), None);
        assert_eq!(parse(""), None);
    }

    #[test]
    fn closed_port_is_unreachable() {
        let port = tidelog_ports::reserve().unwrap();
        let address = format!("127.0.0.1:{}", port.get());
        let failure = get(&address, "/readyz", Duration::from_secs(1)).unwrap_err();
        assert_eq!(failure.exit, Exit::Unreachable);
        assert!(failure.message.contains(&address), "{failure}");
    }
}
