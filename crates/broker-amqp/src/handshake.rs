//! Opens a connection. The listener's time for a first request limits all of it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use tidelog_amqp::frame::{FrameKind, OVERHEAD_BYTES, PROTOCOL_HEADER};
use tidelog_amqp::handshake::{self, Capabilities, OFFER};
use tidelog_amqp::limits::HANDSHAKE_FRAME_BYTES;
use tidelog_amqp::method::{Close, StartOk};
use tidelog_amqp::{Error, Frame, Method, ReplyCode, Writer};
use tidelog_broker::service::access::authorizer::SecurityMode;
use tidelog_broker::service::login::{Attempt, FAILURE_DELAY, Login, LoginError};
use tidelog_broker::service::{Caller, Listener, Principal, client_id};
use tidelog_broker_net::ConnectionContext;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use crate::client::{Client, Shared};
use crate::convert::error_of;

/// Time for which a connection waits for this broker to finish starting.
const STARTUP_WAIT: Duration = Duration::from_secs(2);
/// Time that a client gets to read a refusal and to answer it.
const REFUSAL_WAIT: Duration = Duration::from_secs(1);
const EXTERNAL: &str = "EXTERNAL";

/// The end of a handshake, with the error that the client is to get.
struct Failure(Option<Error>);

impl From<io::Error> for Failure {
    fn from(_: io::Error) -> Self {
        Self(None)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self(Some(error))
    }
}

pub(crate) struct Handshake<'a> {
    pub(crate) shared: &'a Arc<Shared>,
    pub(crate) listener: &'a Listener,
    pub(crate) context: &'a mut ConnectionContext,
}

impl Handshake<'_> {
    /// Returns the client once it has got `connection.open-ok`.
    pub(crate) async fn run(mut self) -> Option<Client> {
        let error = match self.open().await {
            Ok(client) => return Some(client),
            Err(Failure(error)) => error?,
        };
        self.shared.report(&self.context.origin.address, &error);
        self.send(Method::ConnectionClose(Close::of(&error, None)))
            .await
            .ok()?;
        // Closing with unread bytes would reset the connection, and could lose the refusal.
        let answered =
            async { while !matches!(self.receive().await, Ok(Method::ConnectionCloseOk) | Err(_)) {} };
        let _ = timeout(REFUSAL_WAIT, answered).await;
        None
    }

    async fn open(&mut self) -> Result<Client, Failure> {
        let start = self.greet().await?;
        let capabilities = Capabilities::of(start.properties.view());
        let (user, login) = match self.log_in(&start).await {
            Ok(identity) => identity,
            Err(error) => return Err(refuse_login(&start, error, capabilities).await),
        };
        if let Some(login) = &login {
            let place = self.context.usage.logged_in(login);
            place.map_err(|error| ReplyCode::ConnectionForced.because(error.to_string()))?;
        }
        self.context
            .usage
            .visitor()
            .name(handshake::client_name(start.properties.view()));
        self.send(Method::ConnectionTune(OFFER)).await?;
        let Method::ConnectionTuneOk(choice) = self.receive().await? else {
            return Err(expected("connection.tune-ok"));
        };
        let tune = handshake::agree(choice)?;
        let Method::ConnectionOpen(vhost) = self.receive().await? else {
            return Err(expected("connection.open"));
        };
        if self.shared.drain.is_cancelled() {
            return Err(ReplyCode::ConnectionForced
                .because("this broker is stopping; connect to another")
                .into());
        }
        let tenure = self.shared.services.exchanges.tenure().map_err(error_of)?;
        let vhost = self.shared.services.logins.vhost_of(&user, &vhost);
        *self.context.usage.visitor().vhost.lock() = Some(vhost.to_string());
        self.send(Method::ConnectionOpenOk).await?;
        Ok(Client {
            shared: Arc::clone(self.shared),
            caller: self.caller(&start, login.as_ref()),
            login,
            origin: Arc::clone(&self.context.origin),
            user,
            vhost,
            capabilities,
            tune,
            tenure,
        })
    }

    /// Agrees on the protocol's version and the mechanism of the login.
    async fn greet(&mut self) -> Result<StartOk, Failure> {
        let mut header = [0; PROTOCOL_HEADER.len()];
        self.context.io.read_exact(&mut header).await?;
        if !handshake::is_served(&header) {
            let error = ReplyCode::NotImplemented.because("only AMQP 0-9-1 is served, not AMQP 1.0");
            self.shared.report(&self.context.origin.address, &error);
            self.context.io.write_all(PROTOCOL_HEADER).await?;
            self.context.io.shutdown().await?;
            return Err(Failure(None));
        }
        let mut is_caught_up = self.shared.services.is_caught_up.clone();
        let _ = timeout(STARTUP_WAIT, is_caught_up.wait_for(|is_caught_up| *is_caught_up)).await;
        let mut mechanisms = vec!["PLAIN", "AMQPLAIN"];
        if self.context.origin.certificate.is_some() {
            mechanisms.push(EXTERNAL);
        }
        let start = handshake::start(env!("CARGO_PKG_VERSION"), &mechanisms);
        self.send(Method::ConnectionStart(start)).await?;
        match self.receive().await? {
            Method::ConnectionStartOk(start) if mechanisms.contains(&start.mechanism.as_str()) => Ok(start),
            _ => Err(expected(&format!(
                "connection.start-ok with one of {}",
                mechanisms.join(", ")
            ))),
        }
    }

    /// Returns the user's name, and the login unless the client is anonymous.
    async fn log_in(&mut self, start: &StartOk) -> Result<(String, Option<Login>), LoginError> {
        let (logins, origin) = (&self.shared.services.logins, &self.context.origin);
        let attempt = Attempt {
            address: origin.address,
            certificate: origin.certificate.as_ref(),
        };
        if start.mechanism == EXTERNAL {
            let login = logins.by_certificate(attempt)?;
            return Ok((login.user.as_str().to_owned(), Some(login)));
        }
        let Some((user, password)) = handshake::credentials(start) else {
            return Err(LoginError::Malformed(
                "the response must have one user and a password",
            ));
        };
        let checked = match logins.mode() {
            SecurityMode::Open => return Ok((user.to_owned(), None)),
            _ if origin.is_private() => logins.by_password(user, password, attempt).await,
            _ => Err(LoginError::Malformed("a password needs TLS; use amqps://")),
        };
        match checked {
            Ok(login) => Ok((login.user.to_string(), Some(login))),
            // The protocol always carries a password, also from a client that has no user yet.
            Err(error) if logins.mode() == SecurityMode::Migrating && !error.is_temporary() => {
                Ok((user.to_owned(), None))
            }
            Err(error) => Err(error),
        }
    }

    fn caller(&self, start: &StartOk, login: Option<&Login>) -> Caller {
        let address = self.context.origin.address;
        Caller {
            listener: self.listener.clone(),
            principal: login.map_or(Principal::Anonymous, Login::principal),
            login: login.map(|login| self.shared.services.logins.checker(login.clone())),
            cluster_right: None,
            sees_internal_topics: false,
            client_id: client_id(handshake::client_name(start.properties.view())),
            address: Some(address.ip()),
            port: address.port(),
            next_fetches: None,
        }
    }

    async fn send(&mut self, method: Method) -> io::Result<()> {
        let mut writer = Writer::new(HANDSHAKE_FRAME_BYTES);
        writer.method(0, &method);
        self.context.io.write_all_buf(&mut writer).await?;
        self.context.io.flush().await
    }

    /// Reads one method, and no byte behind it.
    async fn receive(&mut self) -> Result<Method, Failure> {
        loop {
            let mut bytes = BytesMut::zeroed(OVERHEAD_BYTES);
            self.context.io.read_exact(&mut bytes).await?;
            let size = Frame::size(&bytes, HANDSHAKE_FRAME_BYTES)?;
            bytes.resize(size, 0);
            self.context.io.read_exact(&mut bytes[OVERHEAD_BYTES..]).await?;
            match Frame::take(&mut bytes, HANDSHAKE_FRAME_BYTES)?.filter(|frame| frame.channel == 0) {
                Some(frame) if frame.kind == FrameKind::Method => return Ok(Method::decode(&frame.payload)?),
                Some(frame) if frame.kind == FrameKind::Heartbeat => {}
                _ => return Err(expected("a method on channel 0")),
            }
        }
    }
}

async fn refuse_login(start: &StartOk, error: LoginError, capabilities: Capabilities) -> Failure {
    if error.is_temporary() {
        return ReplyCode::ConnectionForced.because(error.to_string()).into();
    }
    sleep(FAILURE_DELAY).await;
    let text = format!(
        "Login was refused using authentication mechanism {}: {error}",
        start.mechanism
    );
    Failure(
        capabilities
            .takes_login_failure
            .then(|| ReplyCode::AccessRefused.because(text)),
    )
}

fn expected(what: &str) -> Failure {
    ReplyCode::CommandInvalid
        .because(format!("expected {what}"))
        .into()
}
