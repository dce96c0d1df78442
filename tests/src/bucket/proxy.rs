//! An HTTP proxy that makes an S3 server fail. Each connection has a thread, so the proxy goes on
//! while a test blocks.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use parking_lot::{Condvar, Mutex};

use crate::ports::{self, ReservedPort};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreFault {
    /// Each request waits this long.
    Delay(Duration),
    /// Requests wait until the fault ends. They then reach the store, even if their caller is gone.
    Hang,
    /// Three requests of four lose their connection: within the request, after it has taken effect,
    /// or within the response.
    Cut,
    /// Each request loses its connection, and has no effect.
    Down,
    /// Each request gets 503.
    Unavailable,
    /// Each request gets 403.
    Forbidden,
    /// Each PUT gets 507.
    Full,
    /// Segments are stored, but their responses wait until the fault ends. So none is committed.
    HoldSegments,
    /// The next copy is confirmed without any effect, and the fault ends.
    DropCopy,
}

pub struct Proxy {
    shared: Arc<Shared>,
    port: ReservedPort,
}

struct Shared {
    server: SocketAddr,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    fault: Option<StoreFault>,
    segments: Vec<String>,
    requests: usize,
    is_closed: bool,
}

impl Proxy {
    pub fn before(server: SocketAddr) -> Result<Self> {
        let shared = Arc::new(Shared {
            server,
            state: Mutex::default(),
            changed: Condvar::new(),
        });
        let proxy = Self {
            shared: Arc::clone(&shared),
            port: ports::reserve()?,
        };
        let listener = TcpListener::bind(proxy.address())?;
        std::thread::spawn(move || {
            for caller in listener
                .incoming()
                .take_while(|_| !shared.state.lock().is_closed)
                .flatten()
            {
                let shared = Arc::clone(&shared);
                std::thread::spawn(move || shared.serve(&caller));
            }
        });
        Ok(proxy)
    }

    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port.get()).into()
    }

    /// Replaces the current fault.
    pub fn inject(&self, fault: StoreFault) {
        self.set(Some(fault));
    }

    pub fn heal(&self) {
        self.set(None);
    }

    /// Returns the paths of the segments that the server has stored since the last call.
    pub fn take_segments(&self) -> Vec<String> {
        std::mem::take(&mut self.shared.state.lock().segments)
    }

    pub fn requests(&self) -> usize {
        self.shared.state.lock().requests
    }

    fn set(&self, fault: Option<StoreFault>) {
        self.shared.state.lock().fault = fault;
        self.shared.changed.notify_all();
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.state.lock().is_closed = true;
        self.inject(StoreFault::Down);
        // This wakes the listener's thread.
        let _ = TcpStream::connect(self.address());
    }
}

impl Shared {
    /// Serves requests until an error ends the connection.
    fn serve(&self, caller: &TcpStream) -> io::Result<()> {
        caller.set_nodelay(true)?;
        let mut requests = BufReader::new(caller);
        loop {
            let head = Head::read(&mut requests)?;
            let mut body = vec![0; head.body_bytes];
            requests.read_exact(&mut body)?;
            self.state.lock().requests += 1;
            match self.outlast(StoreFault::Hang) {
                Some(StoreFault::Down) => return Ok(()),
                Some(StoreFault::Cut) if rand::random_ratio(3, 4) => return self.cut(&head, &body, caller),
                Some(StoreFault::Unavailable) => refuse(caller, "503 Service Unavailable", "SlowDown"),
                Some(StoreFault::Forbidden) => refuse(caller, "403 Forbidden", "AccessDenied"),
                Some(StoreFault::Full) if head.word(0) == "PUT" => {
                    refuse(caller, "507 Insufficient Storage", "StorageFull")
                }
                Some(StoreFault::DropCopy) if head.lines.contains("x-amz-copy-source") => {
                    self.state.lock().fault = None;
                    { caller }.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")
                }
                Some(StoreFault::Delay(delay)) => {
                    std::thread::sleep(delay);
                    self.forward(&head, &body, caller)
                }
                _ => self.forward(&head, &body, caller),
            }?;
        }
    }

    /// Waits while `fault` lasts, and returns the fault after it.
    fn outlast(&self, fault: StoreFault) -> Option<StoreFault> {
        let mut state = self.state.lock();
        self.changed
            .wait_while(&mut state, |state| state.fault == Some(fault));
        state.fault
    }

    /// Sends a request on a connection of its own, whose end is that of the response.
    fn send(&self, head: &Head, body: &[u8]) -> io::Result<BufReader<TcpStream>> {
        let mut server = TcpStream::connect(self.server)?;
        server.set_nodelay(true)?;
        head.write(&server, "close")?;
        server.write_all(body)?;
        Ok(BufReader::with_capacity(256 * 1024, server))
    }

    fn forward(&self, request: &Head, body: &[u8], mut caller: &TcpStream) -> io::Result<()> {
        let mut server = self.send(request, body)?;
        let response = Head::read(&mut server)?;
        if request.word(0) == "PUT" && request.word(1).contains("/topics/") && response.word(1) == "200" {
            self.state.lock().segments.push(request.word(1).to_owned());
            self.outlast(StoreFault::HoldSegments);
        }
        response.write(caller, "keep-alive")?;
        if io::copy(&mut server, &mut caller)? < response.body_bytes as u64 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        Ok(())
    }

    fn cut(&self, request: &Head, body: &[u8], mut caller: &TcpStream) -> io::Result<()> {
        if rand::random_ratio(1, 3) {
            return self.send(request, &body[..body.len() / 2]).map(drop);
        }
        let mut server = self.send(request, body)?;
        let response = Head::read(&mut server)?;
        if response.body_bytes > 0 && rand::random() {
            response.write(caller, "keep-alive")?;
            io::copy(&mut server.take(response.body_bytes as u64 / 2), &mut caller)?;
        }
        Ok(())
    }
}

fn refuse(mut caller: &TcpStream, status: &str, code: &str) -> io::Result<()> {
    let body = format!("<Error><Code>{code}</Code><Message>refused by the test</Message></Error>");
    caller.write_all(
        format!(
            "HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        )
        .as_bytes(),
    )
}

/// The first line and the headers of a request or response, except `Connection`.
#[derive(Default)]
struct Head {
    lines: String,
    body_bytes: usize,
}

impl Head {
    fn read(from: &mut impl BufRead) -> io::Result<Self> {
        let mut head = Self::default();
        for line in from.lines() {
            let line = line?;
            match line.to_lowercase().split_once(':') {
                None if line.is_empty() => return Ok(head),
                Some(("connection", _)) => continue,
                Some(("content-length", size)) => {
                    head.body_bytes = size.trim().parse().map_err(io::Error::other)?;
                }
                _ => {}
            }
            head.lines.extend([&line, "\r\n"]);
        }
        Err(ErrorKind::UnexpectedEof.into())
    }

    fn word(&self, index: usize) -> &str {
        self.lines.split(' ').nth(index).unwrap_or_default()
    }

    fn write(&self, mut to: &TcpStream, connection: &str) -> io::Result<()> {
        to.write_all(format!("{}connection: {connection}\r\n\r\n", self.lines).as_bytes())
    }
}
