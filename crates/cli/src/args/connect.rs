//! Connection flags, shared by every command that talks to brokers.

use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use tidelog_broker_server::server::Addresses;
use tidelog_client::client::ClientBuilder;
use tidelog_client::{Admin, Client};
use tokio::net::TcpStream;

use super::login::{CERTS, obstacle_to_saved, with_login};
use super::saved_login::{LoginFile, authority_of};
use crate::exit::{Exit, Failure};
use crate::{interrupt, waiting};

/// Default timeout for connecting and for each call.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Time to wait for a local address to refuse a connection. An address that takes longer is assumed
/// to have a listener.
const LOCAL_DIAL: Duration = Duration::from_millis(100);

/// The first three brokers of `tidelog dev`. Any of them may be down.
pub(crate) const DEFAULT_BOOTSTRAP: &str = "127.0.0.1:7171,127.0.0.1:7271,127.0.0.1:7371";

/// Flags for connecting to the cluster.
#[derive(Debug, Clone, Args)]
pub(crate) struct ConnectFlags {
    /// Bootstrap brokers as comma-separated HOST:PORT; only one needs to be reachable
    #[arg(
        short,
        long,
        aliases = ["bootstrap-server", "bootstrap-servers", "brokers"],
        value_name = "ADDRESSES",
        env = "TIDELOG_BOOTSTRAP",
        default_value = DEFAULT_BOOTSTRAP
    )]
    bootstrap: String,
    /// Timeout, e.g. 30s [default: 10s; 2m for the acknowledgement of a produced record]
    #[arg(long, value_name = "DURATION", value_parser = time_limit)]
    timeout: Option<Duration>,
    /// Name of this client in the brokers' logs
    #[arg(long, value_name = "NAME", default_value = "tidelog-cli")]
    client_id: String,
    /// TLS folder from `tidelog cert`. With only ca.crt, use
    /// `tidelog login`, TIDELOG_TOKEN, TIDELOG_TOKEN_FILE, or TIDELOG_USER and TIDELOG_PASSWORD
    #[arg(long, value_name = "DIR", env = CERTS)]
    certs: Option<OsString>,
}

impl ConnectFlags {
    /// Connects, or fails if no broker responds in time. Prints a notice after one second of
    /// waiting.
    pub(crate) async fn client(&self) -> Result<Client> {
        let client = tokio::select! {
            biased;
            client = self.connect() => client?,
            () = interrupt::first().cancelled_owned() => {
                let text = format!("interrupted while connecting to {}; nothing was changed", self.bootstrap);
                return Err(Failure::new(Exit::Interrupted, text).into());
            }
        };
        waiting::connected(format!(
            "the cluster at {} (timeout {} s)",
            self.bootstrap,
            self.timeout().as_secs()
        ));
        Ok(client)
    }

    /// Returns the settings of a client with these flags and the environment's login.
    pub(crate) async fn builder(&self) -> Result<ClientBuilder> {
        let addresses = if self.bootstrap == DEFAULT_BOOTSTRAP {
            listening(DEFAULT_BOOTSTRAP).await
        } else {
            vec![self.bootstrap.as_str()]
        };
        let client = Client::builder(addresses)
            .client_id(&self.client_id)
            .connect_timeout(self.timeout());
        with_login(client, self.certs(), &self.bootstrap, true)
    }

    /// Returns the place of this cluster's saved login.
    pub(crate) fn login_file(&self) -> Result<LoginFile> {
        let text = "there is no folder for a login; set HOME or XDG_STATE_HOME";
        Ok(LoginFile::of(&self.bootstrap).ok_or_else(|| Failure::usage(text))?)
    }

    pub(crate) fn authority(&self) -> String {
        authority_of(self.certs())
    }

    /// Refuses flags and variables with which commands would not use a saved login.
    pub(crate) fn check_saved_login(&self) -> Result<()> {
        obstacle_to_saved(self.certs()).map_or(Ok(()), |text| Err(Failure::usage(text).into()))
    }

    /// Connects to the cluster. The client itself logs unreachable addresses and the reasons.
    async fn connect(&self) -> Result<Client> {
        let client = self.builder().await?;
        let what = || {
            let seconds = self.timeout().as_secs();
            format!(
                "waiting up to {seconds} s for a broker at {} to respond",
                self.bootstrap
            )
        };
        Ok(waiting::on(what, client.connect()).await?)
    }

    /// Connects and returns an admin client. Each call has the same timeout as connecting.
    pub(crate) async fn admin(&self) -> Result<Admin> {
        Ok(self.client().await?.admin().timeout(self.timeout()))
    }

    /// Returns these flags for the broker that runs on a data directory, unless they name brokers.
    pub(crate) async fn or_broker_of(&self, data_dir: &Path) -> Result<Self> {
        let mut flags = self.clone();
        if self.bootstrap == DEFAULT_BOOTSTRAP {
            let own = Addresses::read(data_dir).map_err(|error| {
                let path = data_dir.join(Addresses::FILE);
                Failure::usage(format!(
                    "cannot read {}: {error}; name the broker with --bootstrap",
                    path.display()
                ))
            })?;
            let listeners = own.client.into_values().collect::<Vec<_>>().join(",");
            // Each listener has its own set of addresses, so a client must keep to one.
            listening(&listeners).await[0].clone_into(&mut flags.bootstrap);
        }
        Ok(flags)
    }

    /// Returns the value of --certs.
    pub(crate) fn certs(&self) -> Option<&Path> {
        self.certs.as_deref().map(Path::new)
    }

    /// Returns the value of --timeout, or the default.
    pub(crate) fn timeout(&self) -> Duration {
        self.given_timeout().unwrap_or(TIMEOUT)
    }

    /// Returns the value of --timeout, if it was given. Used by commands with a different default.
    pub(crate) fn given_timeout(&self) -> Option<Duration> {
        self.timeout
    }
}

/// Parses the value of --timeout. A number without a unit is seconds.
fn time_limit(text: &str) -> Result<Duration, String> {
    let seconds = text.parse().map(Duration::from_secs);
    let limit = seconds.or_else(|_| tidelog_toolkit::units::duration(text))?;
    if !(Duration::from_secs(1)..=Duration::from_hours(1)).contains(&limit) {
        return Err("the timeout must be from 1s to 1h".to_owned());
    }
    Ok(limit)
}

/// Returns the local addresses on which a process is listening, or all addresses if nothing listens
/// on any. The default addresses are only guesses, so a cluster with fewer brokers should not cause
/// warnings about the unused ones.
async fn listening(addresses: &str) -> Vec<&str> {
    let mut found = Vec::new();
    for address in addresses.split(',') {
        let dialled = tokio::time::timeout(LOCAL_DIAL, TcpStream::connect(address)).await;
        if !matches!(dialled, Ok(Err(_))) {
            found.push(address);
        }
    }
    if found.is_empty() {
        found.push(addresses);
    }
    found
}

#[cfg(test)]
mod tests {
    use tidelog_broker_server::config::Config;

    use super::*;

    #[tokio::test]
    async fn default_addresses_dropped_only_if_another_listens() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let open = listener.local_addr().unwrap().to_string();
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let closed = socket.local_addr().unwrap().to_string();
        assert_eq!(listening(&format!("{closed},{open}")).await, [&open]);
        assert_eq!(listening(&closed).await, [&closed]);
    }

    #[test]
    fn default_bootstrap_lists_all_dev_brokers() {
        let listens = |index| {
            let config = Config::for_dev(index, 3, 7171, Path::new("d")).unwrap();
            config.client_listeners[0].bind.clone()
        };
        let all: Vec<String> = (0..3).map(listens).collect();
        assert_eq!(DEFAULT_BOOTSTRAP, all.join(","));
    }
}
