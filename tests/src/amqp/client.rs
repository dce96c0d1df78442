//! One connection with one channel. It reads only while one of its calls waits.
//!
//! A lost or silent connection gives an [`io::Error`], and the broker's refusal a [`Closure`]. Any
//! other error is an unexpected response.

use std::collections::{BTreeSet, VecDeque};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, io, mem};

use anyhow::{Context, Result, bail, ensure};
use bytes::{Buf, BytesMut};
use tidelog_amqp::frame::PROTOCOL_HEADER;
use tidelog_amqp::limits::MAX_FRAME_BYTES;
use tidelog_amqp::method::{Close, Deliver, GetOk, QueueDeclareOk, StartOk, Tune};
use tidelog_amqp::{Assembler, Command, Content, Frame, Method, MethodKind, Value, Writer};
use tidelog_tls::{ClientCerts, Stream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::methods::{self, Flag, table, text};

/// Timeout of each wait. It is longer than the time for which a broker repeats a publish.
const TIMEOUT: Duration = Duration::from_mins(1);
const POLL_PAUSE: Duration = Duration::from_millis(20);
const CONNECTION_CLASS: u16 = 10;

#[derive(Debug, Clone, Copy)]
pub enum Login<'a> {
    /// A user and its password or token, by PLAIN.
    Password(&'a str, &'a str),
    /// The certificate of the connection, by EXTERNAL.
    Certificate,
}

impl Login<'_> {
    pub const GUEST: Self = Self::Password("guest", "guest");

    /// Returns a client's part of the handshake. It asks for no heartbeats.
    pub fn handshake(self) -> [Method; 3] {
        let (mechanism, response) = match self {
            Self::Password(user, password) => ("PLAIN", format!("\0{user}\0{password}")),
            Self::Certificate => ("EXTERNAL", String::new()),
        };
        let capabilities = [
            "authentication_failure_close",
            "connection.blocked",
            "consumer_cancel_notify",
        ];
        let capabilities = table(&capabilities.map(|name| (name, Value::Bool(true))));
        let start = StartOk {
            properties: table(&[("capabilities", Value::Table(capabilities.view()))]),
            mechanism: mechanism.to_owned(),
            response: response.into(),
            locale: "en_US".to_owned(),
        };
        [
            Method::ConnectionStartOk(start),
            Method::ConnectionTuneOk(Tune::default()),
            Method::ConnectionOpen("/".to_owned()),
        ]
    }
}

/// The error with which the broker has closed the channel or the connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Closure {
    pub code: u16,
    pub text: String,
    pub ends_connection: bool,
}

impl Closure {
    /// Returns the closure with which a call has failed. Any other result is an error.
    pub fn of<T>(result: Result<T>) -> Result<Self> {
        result.err().context("the broker has refused nothing")?.downcast()
    }
}

impl fmt::Display for Closure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.code, self.text)
    }
}

impl std::error::Error for Closure {}

#[derive(Debug, Clone)]
pub struct Delivery {
    pub tag: u64,
    pub redelivered: bool,
    pub exchange: String,
    pub routing_key: String,
    pub content: Content,
}

impl Delivery {
    fn of(command: Command) -> Result<Self> {
        match command.method {
            Method::BasicDeliver(Deliver {
                tag,
                redelivered,
                exchange,
                routing_key,
                ..
            })
            | Method::BasicGetOk(GetOk {
                tag,
                redelivered,
                exchange,
                routing_key,
                ..
            }) => Ok(Self {
                tag,
                redelivered,
                exchange,
                routing_key,
                content: command.content,
            }),
            other => bail!("expected a message, but got {other:?}"),
        }
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.content.body).into_owned()
    }
}

/// The methods that have come without a request.
#[derive(Debug, Default)]
pub struct Inbox {
    pub deliveries: VecDeque<Delivery>,
    /// The numbers of the publishes that got an ack. A channel's first has the number 1.
    pub confirmed: Vec<u64>,
    pub nacks: usize,
    pub returns: usize,
    /// True if the broker has cancelled a consumer.
    pub is_cancelled: bool,
    /// True from `connection.blocked` until `connection.unblocked`.
    pub is_blocked: bool,
}

pub struct AmqpClient {
    pub inbox: Inbox,
    io: Stream,
    input: BytesMut,
    assembler: Assembler,
    /// The number of the last publish, once the channel has confirms.
    published: Option<u64>,
    unconfirmed: BTreeSet<u64>,
}

async fn in_time<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(TIMEOUT, work).await?
}

impl AmqpClient {
    /// Opens the connection and its channel. With a folder of certificates, it uses TLS.
    pub async fn open(address: &str, certs: Option<&Path>, login: Login<'_>) -> Result<Self> {
        Self::open_in("/", address, certs, login).await
    }

    pub async fn open_in(vhost: &str, address: &str, certs: Option<&Path>, login: Login<'_>) -> Result<Self> {
        let socket = in_time(TcpStream::connect(address)).await?;
        socket.set_nodelay(true)?;
        let io = match certs {
            None => Stream::plain(socket),
            Some(folder) => {
                let certs = Arc::new(ClientCerts::load(folder)?);
                in_time(async { certs.connect("localhost", socket).await.map_err(io::Error::other) }).await?
            }
        };
        let mut client = Self {
            inbox: Inbox::default(),
            io,
            input: BytesMut::new(),
            assembler: Assembler::default(),
            published: None,
            unconfirmed: BTreeSet::new(),
        };
        let [start, tune, _] = login.handshake();
        let open = Method::ConnectionOpen(vhost.to_owned());
        client.send_raw(&PROTOCOL_HEADER[..]).await?;
        client.reply().await?;
        client.call(start).await?;
        client.send(tune).await?;
        client.call_all([open, Method::ChannelOpen]).await?;
        Ok(client)
    }

    /// Returns once the broker has cleaned up.
    pub async fn close(mut self) -> Result<()> {
        self.call(Method::ConnectionClose(Close::default()))
            .await
            .map(drop)
    }

    pub async fn send_raw(&mut self, mut bytes: impl Buf) -> Result<()> {
        in_time(self.io.write_all_buf(&mut bytes)).await?;
        Ok(in_time(self.io.flush()).await?)
    }

    /// Sends a method without waiting. A publish gets an empty message.
    pub async fn send(&mut self, method: Method) -> Result<()> {
        self.write(&method, &Content::default()).await
    }

    /// Returns a method's reply. A method without one is followed by [`Self::flush`].
    pub async fn call(&mut self, method: Method) -> Result<Command> {
        use MethodKind::{
            BasicAck, BasicCancelOk, BasicNack, BasicPublish, BasicRecoverAsync, BasicReject, ChannelCloseOk,
        };
        let kind = method.kind();
        self.send(method).await?;
        let silent = [
            BasicPublish,
            BasicAck,
            BasicNack,
            BasicReject,
            BasicRecoverAsync,
            BasicCancelOk,
            ChannelCloseOk,
        ];
        if silent.contains(&kind) {
            self.send(Method::ChannelFlow(true)).await?;
        }
        self.reply().await.context(kind.name())
    }

    pub async fn call_all(&mut self, methods: impl IntoIterator<Item = Method>) -> Result<()> {
        for method in methods {
            self.call(method).await?;
        }
        Ok(())
    }

    /// Waits until the channel's publishes and acknowledgements are replicated.
    pub async fn flush(&mut self) -> Result<()> {
        self.call(Method::ChannelFlow(true)).await.map(drop)
    }

    /// Calls a method that must close only the channel, and opens a new channel.
    pub async fn refusal(&mut self, method: Method) -> Result<Closure> {
        let name = method.kind().name();
        let closure = Closure::of(self.call(method).await).context(name)?;
        ensure!(
            !closure.ends_connection,
            "{name} has ended the connection: {closure}"
        );
        (self.inbox, self.published) = (Inbox::default(), None);
        self.unconfirmed.clear();
        self.send(Method::ChannelCloseOk).await?;
        self.call(Method::ChannelOpen).await?;
        Ok(closure)
    }

    pub async fn declare(&mut self, queue: &str, flag: Flag) -> Result<QueueDeclareOk> {
        match self.call(methods::declare(queue, flag)).await?.method {
            Method::QueueDeclareOk(status) => Ok(status),
            other => bail!("queue.declare has the reply {other:?}"),
        }
    }

    /// Returns the numbers of a queue's ready messages and of its consumers.
    pub async fn counts(&mut self, queue: &str) -> Result<(u32, u32)> {
        let status = self.declare(queue, Flag::Passive).await?;
        Ok((status.message_count, status.consumer_count))
    }

    /// Publishes with `mandatory` and with confirms, and does not wait.
    pub async fn publish(&mut self, exchange: &str, key: &str, content: &Content) -> Result<()> {
        if self.published.is_none() {
            self.call(Method::ConfirmSelect(false)).await?;
            self.published = Some(0);
        }
        self.write(&methods::publish(exchange, key), content).await
    }

    /// Waits until at most so many publishes lack their ack or nack.
    pub async fn until_unconfirmed(&mut self, most: usize) -> Result<()> {
        while self.unconfirmed.len() > most {
            self.listen().await.context("waiting for a confirm")?;
        }
        Ok(())
    }

    /// Publishes a text, and waits for its ack. Returns false if the message came back.
    pub async fn offer(&mut self, exchange: &str, key: &str, body: &str) -> Result<bool> {
        self.publish(exchange, key, &text(body)).await?;
        self.until_unconfirmed(0).await?;
        ensure!(self.inbox.nacks == 0, "a message got a nack");
        Ok(mem::take(&mut self.inbox.returns) == 0)
    }

    /// Like [`Self::offer`], for a message that a queue must take.
    pub async fn put(&mut self, exchange: &str, key: &str, body: &str) -> Result<()> {
        let is_taken = self.offer(exchange, key, body).await?;
        ensure!(is_taken, "exchange {exchange:?} has no route for {key:?}");
        Ok(())
    }

    /// Repeats `basic.get` until the queue has a message.
    pub async fn take(&mut self, queue: &str) -> Result<Delivery> {
        let began = Instant::now();
        loop {
            let reply = self.call(methods::get(queue)).await?;
            if reply.method != Method::BasicGetEmpty {
                return Delivery::of(reply);
            }
            ensure!(began.elapsed() < TIMEOUT, "queue {queue} stays empty");
            sleep(POLL_PAUSE).await;
        }
    }

    /// Waits for a consumer's next message.
    pub async fn delivery(&mut self) -> Result<Delivery> {
        loop {
            if let Some(delivery) = self.inbox.deliveries.pop_front() {
                return Ok(delivery);
            }
            self.listen().await.context("waiting for a delivery")?;
        }
    }

    /// Waits for one further entry of the inbox.
    pub async fn listen(&mut self) -> Result<()> {
        let reply = self.receive().await?;
        ensure!(reply.is_none(), "a reply has no request: {reply:?}");
        Ok(())
    }

    /// Waits until the broker closes the channel or the connection.
    pub async fn closure(&mut self) -> Result<Closure> {
        Closure::of(self.reply().await)
    }

    pub async fn write(&mut self, method: &Method, content: &Content) -> Result<()> {
        let mut writer = Writer::new(MAX_FRAME_BYTES);
        let channel = u16::from(method.kind().ids().0 != CONNECTION_CLASS);
        if method.kind().has_content() {
            writer.message(channel, method, content);
            self.published = self.published.map(|last| last + 1);
            self.unconfirmed.extend(self.published);
        } else {
            writer.method(channel, method);
        }
        self.send_raw(writer).await
    }

    /// Returns the next command that does not belong in the inbox.
    pub async fn reply(&mut self) -> Result<Command> {
        loop {
            if let Some(reply) = self.receive().await? {
                return Ok(reply);
            }
        }
    }

    /// Reads one command, and returns it unless it belongs in the inbox.
    async fn receive(&mut self) -> Result<Option<Command>> {
        let command = self.read().await?;
        match &command.method {
            Method::BasicDeliver(_) => self.inbox.deliveries.push_back(Delivery::of(command)?),
            Method::BasicAck(ack) => {
                let numbers = self.settle(ack.tag, ack.multiple)?;
                self.inbox.confirmed.extend(numbers);
            }
            Method::BasicNack(nack) => self.inbox.nacks += self.settle(nack.tag, nack.multiple)?.len(),
            Method::BasicReturn(_) => self.inbox.returns += 1,
            Method::ConnectionBlocked(_) => self.inbox.is_blocked = true,
            Method::ConnectionUnblocked => self.inbox.is_blocked = false,
            Method::BasicCancel(_) => self.inbox.is_cancelled = true,
            Method::ChannelClose(close) | Method::ConnectionClose(close) => {
                let ends_connection = command.method.kind() == MethodKind::ConnectionClose;
                return Err(Closure {
                    code: close.code,
                    text: close.text.clone(),
                    ends_connection,
                }
                .into());
            }
            _ => return Ok(Some(command)),
        }
        Ok(None)
    }

    /// Returns the publishes that an ack or a nack stands for.
    fn settle(&mut self, tag: u64, multiple: bool) -> Result<Vec<u64>> {
        ensure!(
            self.unconfirmed.contains(&tag),
            "publish {tag} is confirmed twice, or was never sent"
        );
        let first = if multiple { 0 } else { tag };
        Ok(self.unconfirmed.extract_if(first..=tag, |_| true).collect())
    }

    async fn read(&mut self) -> Result<Command> {
        loop {
            while let Some(frame) = Frame::take(&mut self.input, MAX_FRAME_BYTES)? {
                if let Some(command) = self.assembler.push(frame, usize::MAX)? {
                    return Ok(command);
                }
            }
            self.input.reserve(16 * 1024);
            if in_time(self.io.read_buf(&mut self.input)).await? == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
        }
    }
}
