//! A caller of the HTTP API. It speaks HTTP/1.0, so a response ends with its connection.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::Broker;

/// Longer than the HTTP listener allows for a response.
const TIMEOUT: Duration = Duration::from_secs(45);

/// One user's calls to one broker.
#[derive(Debug, Clone)]
pub struct Api {
    address: String,
    /// The beginning of all paths.
    root: &'static str,
    source: Ipv4Addr,
    /// Header lines, each with its CR LF.
    headers: String,
}

/// A whole response.
#[derive(Debug)]
pub struct Response {
    pub status: u16,
    /// The status line and the headers, in lower case.
    pub head: String,
    pub body: Vec<u8>,
}

impl Api {
    /// Calls a broker without a login.
    pub fn of(broker: &Broker) -> Self {
        Self {
            address: broker.http_address(),
            root: "/api/v1/",
            source: Ipv4Addr::LOCALHOST,
            headers: String::new(),
        }
    }

    /// Calls a broker's schema registry without a login.
    pub fn of_registry(broker: &Broker) -> Result<Self> {
        Self::of_listener(broker, "registry")
    }

    /// Calls one of a broker's [optional listeners](Broker::bound) without a login.
    pub fn of_listener(broker: &Broker, listener: &str) -> Result<Self> {
        Ok(Self {
            address: broker.bound(listener)?,
            root: "/",
            ..Self::of(broker)
        })
    }

    /// Returns a caller that also sends this header.
    #[must_use]
    pub fn with(&self, name: &str, value: &str) -> Self {
        Self {
            headers: format!("{}{name}: {value}\r\n", self.headers),
            ..self.clone()
        }
    }

    /// Returns a caller that connects from another loopback address. It must not be used in a task.
    #[must_use]
    pub fn at(&self, source: Ipv4Addr) -> Self {
        Self {
            source,
            ..self.clone()
        }
    }

    /// Returns a caller that logs in with a token.
    #[must_use]
    pub fn with_token(&self, token: &str) -> Self {
        self.with("Authorization", &format!("Bearer {}", token.trim()))
    }

    /// Sends the head of a request for a path below `/api/v1/`, and announces a body of this size.
    pub fn begin(&self, method: &str, path: &str, body_bytes: usize) -> Result<TcpStream> {
        let Self {
            address,
            root,
            source,
            headers,
        } = self;
        let kind = if headers.contains("Content-Type") {
            ""
        } else {
            "Content-Type: application/json\r\n"
        };
        let mut stream = connect(*source, address.parse()?)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        let head = format!(
            "{method} {root}{path} HTTP/1.0\r\nHost: {address}\r\n{headers}{kind}Content-Length: {body_bytes}\r\n\r\n"
        );
        stream.write_all(head.as_bytes())?;
        Ok(stream)
    }

    /// Sends the whole request, and only then reads the response.
    pub fn call(&self, method: &str, path: &str, body: impl AsRef<[u8]>) -> Result<Response> {
        let mut stream = self.begin(method, path, body.as_ref().len())?;
        stream.write_all(body.as_ref()).context("sending the body")?;
        Response::read(stream)
    }

    /// Returns the JSON of a GET that must succeed.
    pub fn get(&self, path: &str) -> Result<Value> {
        self.call("GET", path, "")?.ok().context(path.to_owned())
    }

    /// Returns the JSON of a POST that must succeed.
    pub fn post(&self, path: &str, body: &Value) -> Result<Value> {
        self.call("POST", path, body.to_string())?
            .ok()
            .context(path.to_owned())
    }
}

fn connect(source: Ipv4Addr, target: SocketAddr) -> Result<TcpStream> {
    if source == Ipv4Addr::LOCALHOST {
        return Ok(TcpStream::connect(target)?);
    }
    // The standard library cannot choose the source.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build()?;
    let stream = runtime.block_on(async {
        let socket = tokio::net::TcpSocket::new_v4()?;
        socket.bind((source, 0).into())?;
        socket.connect(target).await?.into_std()
    })?;
    stream.set_nonblocking(false)?;
    Ok(stream)
}

impl Response {
    /// Reads a response up to the end of its connection.
    pub fn read(mut stream: TcpStream) -> Result<Self> {
        let mut head = Vec::new();
        stream.read_to_end(&mut head)?;
        let end = head.windows(4).position(|bytes| bytes == b"\r\n\r\n");
        let body = head.split_off(end.context("the response has no head")? + 4);
        let head = String::from_utf8(head)?.to_lowercase();
        let status = head
            .split(' ')
            .nth(1)
            .context("the response has no status")?
            .parse()?;
        Ok(Self { status, head, body })
    }

    /// Returns the body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Returns the body's JSON, and fails unless the status is 200.
    pub fn ok(&self) -> Result<Value> {
        ensure!(self.status == 200, "{}: {:.300}", self.status, self.text());
        Ok(serde_json::from_slice(&self.body)?)
    }

    /// Fails unless the response has this status, and these words in its body.
    pub fn is_refusal(&self, status: u16, words: &str) -> Result<()> {
        let text = self.text();
        ensure!(
            self.status == status && text.contains(words),
            "{}: {text:.300}",
            self.status
        );
        Ok(())
    }
}
