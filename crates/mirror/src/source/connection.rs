//! One connection to a broker of the source, with its login.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tidelog_types::{ErrorCode, Printable};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use super::access::{Access, Secret};
use super::scram::Scram;
use super::wire::{Api, Reader, Writer};

/// Maximum size of a response, in bytes. It holds the largest batch that Tidelog stores.
const MAX_RESPONSE_BYTES: usize = 40 * 1024 * 1024;
/// Time for which a broker may send nothing.
const SILENCE: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum SourceError {
    #[error("{0}")]
    Connection(String),
    #[error("the source's response to {0} is malformed, or has more than 40 MiB")]
    Malformed(&'static str),
    #[error("the source has left the partition out of its response")]
    Absent,
    #[error("the source does not serve {0} in the version that the mirror needs; Kafka 2.8 and later do")]
    Unsupported(&'static str),
    #[error("the source refuses {0} with {name}", name = code_name(*.1))]
    Refusal(&'static str, i16),
}

pub(crate) type Result<T> = std::result::Result<T, SourceError>;

fn code_name(code: i16) -> String {
    ErrorCode::from_number(code.into()).map_or_else(|| format!("error {code}"), |code| code.name().to_owned())
}

pub(super) const fn accepted(api: Api, code: i16) -> Result<()> {
    if code == 0 {
        Ok(())
    } else {
        Err(SourceError::Refusal(api.name, code))
    }
}

trait Socket: AsyncRead + AsyncWrite + Unpin + Send + Sync {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + Sync> Socket for T {}

pub(super) struct Connection {
    address: String,
    socket: Box<dyn Socket>,
    /// The lowest and the highest version of each kind of request.
    versions: BTreeMap<i16, (i16, i16)>,
    /// The time from which its login must be renewed.
    renewal: Option<Instant>,
}

async fn step<T, E: ToString>(
    address: &str,
    work: impl Future<Output = std::result::Result<T, E>>,
) -> Result<T> {
    let cause = match timeout(SILENCE, work).await {
        Ok(Ok(value)) => return Ok(value),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no response for {} s", SILENCE.as_secs()),
    };
    Err(SourceError::Connection(format!(
        "the connection to the source's broker {} has failed: {cause}; check its address, and whether it needs TLS or a login",
        Printable(address)
    )))
}

impl Connection {
    pub(super) async fn open(address: &str, access: &Access) -> Result<Self> {
        let plain = step(address, TcpStream::connect(address)).await?;
        let _ = plain.set_nodelay(true);
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let socket: Box<dyn Socket> = match &access.certs {
            Some(certs) => Box::new(step(address, certs.connect(host, plain)).await?),
            None => Box::new(plain),
        };
        let mut connection = Self {
            address: address.to_owned(),
            socket,
            versions: BTreeMap::new(),
            renewal: None,
        };
        let versions =
            |response: &mut Reader| response.skip(2).list(|one| (one.i16(), (one.i16(), one.i16())));
        let all = connection
            .call(Writer::new(Api::classic("ApiVersions", 18, 0)), versions)
            .await;
        let all = all.map_err(|error| match error {
            SourceError::Malformed(_) => SourceError::Connection(format!(
                "{} does not answer as Kafka does; check its address, and give --from-certs if it needs TLS",
                Printable(address)
            )),
            other => other,
        })?;
        connection.versions.extend(all);
        if let Some((mechanism, secret)) = &access.login {
            connection.log_in(mechanism, secret).await?;
        }
        Ok(connection)
    }

    /// Returns a connection that serves all requests, and has one response with this body.
    #[cfg(any(test, feature = "fuzzing"))]
    pub(super) fn replaying(body: &[u8]) -> Self {
        let frame = [&(body.len() as u32 + 4).to_be_bytes()[..], &[0; 4], body].concat();
        Self {
            address: String::new(),
            socket: Box::new(tokio::io::join(std::io::Cursor::new(frame), tokio::io::sink())),
            versions: (0..100).map(|key| (key, (0, i16::MAX))).collect(),
            renewal: None,
        }
    }

    pub(super) fn is_fresh(&self) -> bool {
        self.renewal.is_none_or(|at| Instant::now() < at)
    }

    pub(super) fn serves(&self, api: Api) -> bool {
        self.versions
            .get(&api.key)
            .is_some_and(|(low, high)| (low..=high).contains(&&api.version))
    }

    /// After an error, the connection must not be used again.
    pub(super) async fn call<T>(
        &mut self,
        request: Writer,
        read: impl FnOnce(&mut Reader) -> T,
    ) -> Result<T> {
        let (api, address) = (request.api, &self.address);
        step(address, self.socket.write_all(&request.finish())).await?;
        step(address, self.socket.flush()).await?;
        let length = step(address, self.socket.read_u32()).await? as usize;
        if length > MAX_RESPONSE_BYTES {
            return Err(SourceError::Malformed(api.name));
        }
        let mut response = Vec::with_capacity(length);
        while response.len() < length {
            let mut rest = (&mut self.socket).take((length - response.len()) as u64);
            let part = async {
                match rest.read_buf(&mut response).await? {
                    0 => Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof)),
                    _ => Ok(()),
                }
            };
            step(address, part).await?;
        }
        let mut reader = Reader::new(api, response.into());
        let value = read(&mut reader);
        reader
            .is_whole()
            .then_some(value)
            .ok_or(SourceError::Malformed(api.name))
    }

    async fn log_in(&mut self, mechanism: &str, secret: &Secret) -> Result<()> {
        let mut request = Writer::new(Api::classic("SaslHandshake", 17, 1));
        request.text(mechanism);
        let (code, offered) = self
            .call(request, |response| (response.i16(), response.list(Reader::text)))
            .await?;
        if code != 0 {
            return Err(refused_login(&format!(
                "it offers [{}], and not {mechanism}",
                offered.join(", ")
            )));
        }
        match secret {
            Secret::TokenFile(path) => {
                let token = tokio::fs::read_to_string(path).await;
                let token = token
                    .map_err(|error| refused_login(&format!("cannot read {}: {error}", path.display())))?;
                let answer = self
                    .authenticate(&format!("n,,\x01auth=Bearer {}\x01\x01", token.trim()))
                    .await?;
                answer
                    .is_empty()
                    .then_some(())
                    .ok_or_else(|| refused_login(&answer))
            }
            Secret::Password { user, password } if mechanism == "PLAIN" => self
                .authenticate(&format!("\0{user}\0{password}"))
                .await
                .map(drop),
            Secret::Password { user, password } => {
                let scram = Scram::new(mechanism, user);
                let challenge = self.authenticate(&scram.first()).await?;
                let (last, proof) = scram
                    .last(password, &challenge)
                    .ok_or(SourceError::Malformed("the login"))?;
                let is_proved = self.authenticate(&last).await?.split(',').next() == Some(&proof);
                is_proved
                    .then_some(())
                    .ok_or_else(|| refused_login("the broker does not know the password"))
            }
        }
    }

    async fn authenticate(&mut self, message: &str) -> Result<String> {
        let mut request = Writer::new(Api::classic("SaslAuthenticate", 36, 1));
        request.count(message.len()).raw(message.as_bytes());
        let read =
            |response: &mut Reader| (response.i16(), response.text(), response.bytes(), response.i64());
        let (code, cause, answer, lifetime_ms): (_, _, Bytes, _) = self.call(request, read).await?;
        if code != 0 {
            return Err(refused_login(&cause));
        }
        let usable = u64::try_from(lifetime_ms)
            .ok()
            .filter(|ms| *ms > 0)
            .map(|ms| Duration::from_millis(ms / 5 * 4));
        self.renewal = usable.and_then(|time| Instant::now().checked_add(time));
        Ok(String::from_utf8_lossy(&answer).into_owned())
    }
}

fn refused_login(cause: &str) -> SourceError {
    let cause = Printable(&cause[..cause.floor_char_boundary(300)]);
    SourceError::Connection(format!(
        "the login at the source has failed: {cause}; check --from-config"
    ))
}
