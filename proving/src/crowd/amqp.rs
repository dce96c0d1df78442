//! AMQP's rows on the wire. A row sends many methods without waiting. It leaves channels and
//! delivery tags behind, so each round needs a new connection.

use anyhow::{Result, ensure};
use bytes::{Buf, BytesMut};
use tidelog_amqp::frame::{FrameKind, OVERHEAD_BYTES, PROTOCOL_HEADER};
use tidelog_amqp::limits::MAX_FRAME_BYTES;
use tidelog_amqp::method::Close;
use tidelog_amqp::{Content, Frame, Method, MethodKind, Writer};
use tidelog_tests::amqp::client;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::ReadHalf;

use super::row::{Head, Login, Protocol, Request, Response, Row};

/// A response is complete once each of these methods has its reply.
const BARRIERS: [(MethodKind, MethodKind); 4] = [
    (MethodKind::ConnectionOpen, MethodKind::ConnectionOpenOk),
    (MethodKind::ConnectionClose, MethodKind::ConnectionCloseOk),
    (MethodKind::ChannelFlow, MethodKind::ChannelFlowOk),
    (MethodKind::ChannelClose, MethodKind::ChannelCloseOk),
];

#[derive(Default)]
#[must_use]
pub(super) struct Script {
    methods: Vec<(u16, Method)>,
    content: Content,
    deliveries: usize,
}

impl Script {
    pub(super) fn handshake(user: &str, secret: &str) -> Self {
        Self::default().on(0, client::Login::Password(user, secret).handshake())
    }

    /// Opens channels, and runs the methods for each one's index. A `channel.flow` behind those
    /// waits for their work.
    pub(super) fn channels(count: usize, mut methods: impl FnMut(usize) -> Vec<Method>) -> Self {
        (0..count).fold(Self::default(), |script, at| {
            let (channel, mut own) = (at as u16 + 1, methods(at));
            if !matches!(own.last(), Some(Method::ChannelClose(_))) {
                own.push(Method::ChannelFlow(true));
            }
            script.on(channel, [Method::ChannelOpen]).on(channel, own)
        })
    }

    pub(super) fn on(mut self, channel: u16, methods: impl IntoIterator<Item = Method>) -> Self {
        self.methods
            .extend(methods.into_iter().map(|method| (channel, method)));
        self
    }

    /// Closes the connection at the end.
    pub(super) fn closing(self) -> Self {
        self.on(0, [Method::ConnectionClose(Close::default())])
    }

    /// Sets the message of every publish.
    pub(super) fn with(self, content: Content) -> Self {
        Self { content, ..self }
    }

    /// Also waits for so many deliveries to begin.
    pub(super) fn awaiting(self, deliveries: usize) -> Self {
        Self { deliveries, ..self }
    }

    /// Returns the row of one of the script's methods.
    pub(super) fn row(self, kind: MethodKind) -> Row {
        let login = if self.logs_in() { Login::None } else { Login::Token };
        Row::new(Protocol::Amqp, kind.name().to_owned(), self.encode(kind)).login(login)
    }

    fn count(&self, kind: MethodKind) -> usize {
        self.methods
            .iter()
            .filter(|(_, method)| method.kind() == kind)
            .count()
    }

    fn logs_in(&self) -> bool {
        self.count(MethodKind::ConnectionStartOk) > 0
    }

    fn encode(&self, kind: MethodKind) -> Result<Request> {
        ensure!(self.count(kind) > 0, "the row lacks its own method");
        let mut writer = Writer::new(MAX_FRAME_BYTES);
        for (channel, method) in &self.methods {
            if method.kind().has_content() {
                writer.message(*channel, method, &self.content);
            } else {
                writer.method(*channel, method);
            }
        }
        let header: &[u8] = if self.logs_in() { PROTOCOL_HEADER } else { &[] };
        let size = header.len() + writer.remaining();
        let replies = BARRIERS.iter().map(|(request, _)| self.count(*request)).sum();
        Ok(Request {
            head: Head::Amqp {
                replies,
                deliveries: self.deliveries,
            },
            body: Buf::chain(header, writer).copy_to_bytes(size),
        })
    }
}

/// Sends a step, and returns the methods of its response as text. It reads meanwhile, because
/// unread replies make the broker stop reading. `input` keeps the bytes behind the response.
pub(super) async fn call(
    socket: &mut TcpStream,
    input: &mut BytesMut,
    step: &Row,
    kept_bytes: usize,
) -> Result<Response> {
    let (body, (reader, mut writer)) = (&step.request()?.body, socket.split());
    tokio::select! {
        Err(error) = writer.write_all(body) => Err(error.into()),
        response = read(reader, input, step, kept_bytes) => response,
    }
}

async fn read(
    mut socket: ReadHalf<'_>,
    input: &mut BytesMut,
    step: &Row,
    kept_bytes: usize,
) -> Result<Response> {
    let Head::Amqp {
        mut replies,
        mut deliveries,
    } = step.request()?.head
    else {
        anyhow::bail!("the steps of a row must have one protocol");
    };
    let mut response = Response::default();
    while response.failure.is_none() && (replies + deliveries > 0 || response.size < step.min_bytes) {
        let Some(frame) = Frame::take(input, MAX_FRAME_BYTES)? else {
            input.reserve(MAX_FRAME_BYTES);
            let count = socket.read_buf(input).await?;
            ensure!(count > 0, "the connection ended within a response");
            continue;
        };
        response.size += OVERHEAD_BYTES + frame.payload.len();
        if frame.kind != FrameKind::Method {
            continue;
        }
        let method = Method::decode(&frame.payload)?;
        let kind = method.kind();
        if response.size <= kept_bytes {
            response.body.extend(kind.name().bytes().chain(*b" "));
        }
        match method {
            Method::ChannelClose(close) | Method::ConnectionClose(close) => {
                response.failure = Some((close.code.into(), close.text));
            }
            Method::BasicNack(_) => response.failure = Some((-1, "a message got a nack".to_owned())),
            Method::BasicDeliver(_) => deliveries = deliveries.saturating_sub(1),
            _ if BARRIERS.iter().any(|(_, reply)| *reply == kind) => replies = replies.saturating_sub(1),
            _ => {}
        }
    }
    Ok(response)
}
