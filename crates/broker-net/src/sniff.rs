//! Detects clients that use the wrong protocol for a listener, and responds in their protocol where
//! possible.
//!
//! Examples are a browser or a Kafka client at a gRPC listener, TLS at a plaintext listener, or a
//! client at the peer listener. Without this module, the user would see only a closed connection or
//! unreadable bytes, which does not point to the real mistake. So the first bytes of a connection
//! are inspected before anything is written:
//!
//! 1. The bytes are inspected once, as soon as they arrive and are decrypted. The listener's own
//!    protocol still reads them. A silent connection costs nothing extra and blocks nothing.
//! 2. An HTTP/1 client at a gRPC listener gets a one-line explanation. A gRPC client at a Kafka
//!    listener gets the explanation from a separate gRPC server. Kafka, AMQP and TLS cannot
//!    carry an explanation, so such connections are simply closed.
//! 3. Each wrong protocol is logged once per listener, with the remote address, so a flood of
//!    connections does not flood the log.

use std::fmt;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use tidelog_broker::service::connections::Visitor;
use tidelog_tls::Stream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tonic::transport::server::{Connected, TcpConnectInfo};

/// The first bytes of every HTTP/2 connection.
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The first bytes of a connection in any version of AMQP.
const AMQP_PREFIX: &[u8] = b"AMQP";
/// Number of bytes that are inspected.
const FIRST_BYTES: usize = HTTP2_PREFACE.len();
const HTTP1_METHODS: [&[u8]; 9] = [
    b"GET ",
    b"HEAD ",
    b"POST ",
    b"PUT ",
    b"DELETE ",
    b"OPTIONS ",
    b"PATCH ",
    b"CONNECT ",
    b"TRACE ",
];
/// Upper bounds for recognizing the first bytes as a Kafka request: its length in bytes, its API
/// key and its version. Each leaves room for future Kafka releases.
const MAX_KAFKA_BYTES: u32 = 100 * 1024 * 1024;
const MAX_KAFKA_API: u16 = 100;
const MAX_KAFKA_VERSION: u16 = 40;

/// The protocol that a listener serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListenerKind {
    Grpc,
    /// HTTP/1 and HTTP/2.
    Http,
    Kafka,
    Amqp,
}

/// The protocol detected from a connection's first bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Http2,
    Http1,
    Tls,
    Kafka,
    Amqp,
    Unknown,
}

impl Kind {
    /// Detects the protocol from a connection's first bytes. If only a few bytes have arrived,
    /// returns the first protocol that can begin with them.
    fn of(first: &[u8]) -> Self {
        let begins = |with: &&[u8]| first.starts_with(with) || with.starts_with(first);
        match first {
            _ if HTTP2_PREFACE.starts_with(first) || first.starts_with(HTTP2_PREFACE) => Self::Http2,
            [0x16, 0x03, ..] => Self::Tls,
            [a, b, c, d, key_high, key_low, version_high, version_low, ..]
                if (8..=MAX_KAFKA_BYTES).contains(&u32::from_be_bytes([*a, *b, *c, *d]))
                    && u16::from_be_bytes([*key_high, *key_low]) <= MAX_KAFKA_API
                    && u16::from_be_bytes([*version_high, *version_low]) <= MAX_KAFKA_VERSION =>
            {
                Self::Kafka
            }
            _ if begins(&AMQP_PREFIX) => Self::Amqp,
            _ if HTTP1_METHODS.iter().any(begins) => Self::Http1,
            _ => Self::Unknown,
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Http2 => "HTTP/2",
            Self::Http1 => "HTTP/1",
            Self::Tls => "TLS",
            Self::Kafka => "Kafka's protocol",
            Self::Amqp => "AMQP",
            Self::Unknown => "an unknown protocol",
        }
    }
}

/// Description of a listener, for clients that connect to the wrong one.
#[derive(Debug)]
pub struct ListenerHint {
    serves: ListenerKind,
    /// Text such as "this is the peer listener of broker 2 …; clients use …".
    sentence: String,
    logged: [AtomicBool; 6],
}

impl ListenerHint {
    pub fn new(serves: ListenerKind, sentence: String) -> Arc<Self> {
        Arc::new(Self {
            serves,
            sentence,
            logged: Default::default(),
        })
    }

    pub const fn kind(&self) -> ListenerKind {
        self.serves
    }

    /// Returns the description text.
    pub fn sentence(&self) -> &str {
        &self.sentence
    }

    const fn expects(&self, kind: Kind) -> bool {
        match (self.serves, kind) {
            (ListenerKind::Grpc | ListenerKind::Http, Kind::Http2) | (ListenerKind::Http, Kind::Http1) => {
                true
            }
            // Accept `Unknown` too, because some Kafka clients send the length prefix on its own,
            // which is too short to recognize. Invalid requests are detected later.
            (ListenerKind::Kafka, kind) => matches!(kind, Kind::Kafka | Kind::Unknown),
            // AMQP answers an unknown header with its own.
            (ListenerKind::Amqp, kind) => matches!(kind, Kind::Amqp | Kind::Unknown),
            _ => false,
        }
    }

    /// Handles a connection that uses the wrong protocol, and logs the first such connection per
    /// protocol. An HTTP/2 connection is admitted, so that the gRPC fallback can respond. Any other
    /// connection is refused, with an explanation if it uses HTTP/1.
    fn on_unexpected(&self, kind: Kind, remote: Option<SocketAddr>) -> State {
        if !self.logged[kind as usize].swap(true, Ordering::Relaxed) {
            let remote = remote.map_or_else(|| "an unknown address".to_owned(), |remote| remote.to_string());
            tracing::warn!(
                remote,
                "a client using {} connected to the wrong port: {}. Correct the port in the client's \
                 settings (logged once per protocol)",
                kind.name(),
                self.sentence
            );
        }
        let response = match kind {
            Kind::Http2 => return State::Admitted(kind),
            Kind::Http1 => http1_response(&self.sentence),
            _ => Vec::new(),
        };
        State::Refused { response, written: 0 }
    }
}

fn http1_response(sentence: &str) -> Vec<u8> {
    let response = format!(
        "HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain; charset=utf-8\r\ncontent-length: {}\r\n\
         connection: close\r\n\r\n{sentence}\n",
        sentence.len() + 1
    );
    response.into_bytes()
}

/// A stream whose first bytes are inspected.
pub struct SniffedStream {
    /// Counts the traffic.
    visitor: Arc<Visitor>,
    io: Stream,
    state: State,
    first: [u8; FIRST_BYTES],
    /// The part of `first` that the protocol has not read yet.
    unread: Range<usize>,
}

enum State {
    /// Nothing has been read or written.
    First(Arc<ListenerHint>),
    /// The connection is being served.
    Admitted(Kind),
    /// The connection is refused with `response`, of which `written` bytes have been sent.
    Refused { response: Vec<u8>, written: usize },
}

impl fmt::Debug for SniffedStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sniffed")
            .field("io", &self.io)
            .finish_non_exhaustive()
    }
}

impl SniffedStream {
    pub(super) fn new(io: Stream, hint: Arc<ListenerHint>, visitor: Arc<Visitor>) -> Self {
        Self {
            visitor,
            io,
            state: State::First(hint),
            first: [0; FIRST_BYTES],
            unread: 0..0,
        }
    }

    fn count_sent(&self, bytes: usize) -> usize {
        self.visitor.sent_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        bytes
    }

    /// Closes a connection that should have used TLS. Only HTTP/1 gets an explanation. Other
    /// clients would misread any bytes: Java's Kafka client takes them for a length to allocate.
    pub(super) async fn refuse_plain_text(mut self) {
        let length = self.io.read(&mut self.first).await.unwrap_or(0);
        let response = match Kind::of(&self.first[..length]) {
            Kind::Http1 => http1_response("this port needs TLS: use https://"),
            _ => Vec::new(),
        };
        self.state = State::Refused { response, written: 0 };
        let _ = self.read(&mut [0]).await;
    }

    /// Waits for the first bytes and returns true if the client uses HTTP/2.
    pub(super) async fn is_http2(&mut self) -> io::Result<bool> {
        poll_fn(|context| self.poll_admitted(context)).await?;
        Ok(matches!(self.state, State::Admitted(Kind::Http2)))
    }

    /// Returns whether the connection is admitted. Pending until its first bytes arrive and any
    /// refusal has been written.
    fn poll_admitted(&mut self, context: &mut Context<'_>) -> Poll<io::Result<bool>> {
        if let State::First(hint) = &self.state {
            let mut first = ReadBuf::new(&mut self.first);
            ready!(Pin::new(&mut self.io).poll_read(context, &mut first))?;
            self.unread = 0..first.filled().len();
            self.visitor
                .received_bytes
                .fetch_add(self.unread.end as u64, Ordering::Relaxed);
            let kind = Kind::of(first.filled());
            // A connection that was closed without sending anything is not treated as a wrong
            // protocol.
            self.state = if first.filled().is_empty() {
                State::Admitted(Kind::Unknown)
            } else if hint.expects(kind) {
                State::Admitted(kind)
            } else {
                hint.on_unexpected(kind, self.io.socket().peer_addr().ok())
            };
        }
        match &mut self.state {
            State::First(_) | State::Admitted(_) => Poll::Ready(Ok(true)),
            State::Refused { response, written } => {
                while *written < response.len() {
                    *written += ready!(Pin::new(&mut self.io).poll_write(context, &response[*written..]))?;
                }
                ready!(Pin::new(&mut self.io).poll_flush(context))?;
                Poll::Ready(Ok(false))
            }
        }
    }
}

impl AsyncRead for SniffedStream {
    /// A refused connection reads as EOF.
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if matches!(self.state, State::Admitted(_)) || ready!(self.poll_admitted(context))? {
            if self.unread.is_empty() {
                let before = into.remaining();
                ready!(Pin::new(&mut self.io).poll_read(context, into))?;
                self.visitor
                    .received_bytes
                    .fetch_add((before - into.remaining()) as u64, Ordering::Relaxed);
                return Poll::Ready(Ok(()));
            }
            let length = self.unread.len().min(into.remaining());
            into.put_slice(&self.first[self.unread.start..][..length]);
            self.unread.start += length;
            return Poll::Ready(Ok(()));
        }
        // Drain the client's data, so that closing does not reset the connection before the client
        // has read the response.
        let mut rest = [0; 1024];
        let mut rest = ReadBuf::new(&mut rest);
        let _ = Pin::new(&mut self.io).poll_read(context, &mut rest);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for SniffedStream {
    /// Delays writes until the client's protocol is known. This is needed because an HTTP/2 server
    /// writes before it reads.
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if matches!(self.state, State::Admitted(_)) || ready!(self.poll_admitted(context))? {
            return Pin::new(&mut self.io)
                .poll_write(context, bytes)
                .map_ok(|sent| self.count_sent(sent));
        }
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if matches!(self.state, State::Admitted(_)) || ready!(self.poll_admitted(context))? {
            return Pin::new(&mut self.io)
                .poll_write_vectored(context, slices)
                .map_ok(|sent| self.count_sent(sent));
        }
        Poll::Ready(Ok(slices.iter().map(|slice| slice.len()).sum()))
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}

impl super::intake::Socket for SniffedStream {
    fn has_hung_up(&self) -> bool {
        self.io.socket().has_hung_up()
    }
}

impl Connected for SniffedStream {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        self.io.socket().connect_info()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    const API_VERSIONS: &[u8] = b"\0\0\0\x16\0\x12\0\x03\0\0\0\x01\0\x07rdkafka\0\0\0\0\0";

    #[test]
    fn protocol_is_detected_from_first_bytes() {
        for (first, kind) in [
            (HTTP2_PREFACE, Kind::Http2),
            (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\x12", Kind::Http2),
            // With too few bytes to tell, or none at all, the connection is not refused.
            (b"P", Kind::Http2),
            (b"", Kind::Http2),
            (b"GET / HTTP/1.1\r\n", Kind::Http1),
            (b"POST /tidelog.v1.Log/Fetch HTTP/1.1", Kind::Http1),
            (b"PU", Kind::Http1),
            (b"\x16\x03\x01\x02\0\x01\0\x01\xfc\x03\x03", Kind::Tls),
            (API_VERSIONS, Kind::Kafka),
            (b"AMQP\0\0\x09\x01", Kind::Amqp),
            (b"AM", Kind::Amqp),
            (b"\0\0\0\x12\0\x03\0\x09", Kind::Kafka),
            (b"\0\0\x12\x04\xff\xff\0\0", Kind::Unknown),
            (b"*1\r\n$4\r\nPING\r\n", Kind::Unknown),
        ] {
            assert_eq!(Kind::of(first), kind, "{first:?}");
        }
    }

    /// Sends `sent` to a server that writes before it reads, as in HTTP/2. Returns the bytes that
    /// the server read and the bytes that the client read.
    async fn exchange(serves: ListenerKind, sent: &[u8]) -> (Vec<u8>, Vec<u8>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (io, _) = listener.accept().await.unwrap();
        let mut server = SniffedStream::new(
            Stream::plain(io),
            ListenerHint::new(serves, "this is the peer listener".to_owned()),
            Visitor::new("grpc", listener.local_addr().unwrap()),
        );
        let served = async {
            let mut received = Vec::new();
            server.write_all(b"settings").await.unwrap();
            server.read_to_end(&mut received).await.unwrap();
            drop(server);
            received
        };
        let requesting = async {
            let mut read = Vec::new();
            client.write_all(sent).await.unwrap();
            client.shutdown().await.unwrap();
            client.read_to_end(&mut read).await.unwrap();
            read
        };
        tokio::join!(served, requesting)
    }

    #[tokio::test]
    async fn expected_protocol_passes_and_others_get_hint() {
        let (received, read) = exchange(ListenerKind::Grpc, HTTP2_PREFACE).await;
        assert_eq!(
            (received.as_slice(), read.as_slice()),
            (HTTP2_PREFACE, &b"settings"[..])
        );
        let get = b"GET / HTTP/1.1\r\n\r\n";
        let (received, read) = exchange(ListenerKind::Http, get).await;
        assert_eq!(
            (received.as_slice(), read.as_slice()),
            (&get[..], &b"settings"[..])
        );

        let (received, read) = exchange(ListenerKind::Grpc, get).await;
        assert_eq!(received, b"", "the server of gRPC does not see it");
        let read = String::from_utf8(read).unwrap();
        assert!(read.starts_with("HTTP/1.1 400 Bad Request\r\n"), "{read}");
        assert!(read.ends_with("\r\n\r\nthis is the peer listener\n"), "{read}");
        // At a Kafka listener, a gRPC client is handled by a separate server.
        for sent in [
            API_VERSIONS,
            &API_VERSIONS[..1],
            &API_VERSIONS[..4],
            b"",
            HTTP2_PREFACE,
        ] {
            let (received, read) = exchange(ListenerKind::Kafka, sent).await;
            assert_eq!((received.as_slice(), read.as_slice()), (sent, &b"settings"[..]));
        }
        let (received, read) = exchange(ListenerKind::Kafka, get).await;
        assert!(received.is_empty() && read.ends_with(b"this is the peer listener\n"));
        for silent in [API_VERSIONS, b"\x16\x03\x01\x02\0\x01"] {
            for serves in [ListenerKind::Grpc, ListenerKind::Http] {
                assert_eq!(exchange(serves, silent).await, (Vec::new(), Vec::new()));
            }
        }
    }

    #[tokio::test]
    async fn each_protocol_is_logged_once_per_listener() {
        let hint = ListenerHint::new(ListenerKind::Grpc, String::new());
        let logged = |hint: &ListenerHint| {
            hint.logged
                .iter()
                .filter(|logged| logged.load(Ordering::Relaxed))
                .count()
        };
        for _ in 0..3 {
            hint.on_unexpected(Kind::Kafka, None);
            hint.on_unexpected(Kind::Tls, None);
        }
        assert_eq!(logged(&hint), 2);
    }
}
