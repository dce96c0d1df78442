//! `tidelog console`, and the console that a broker serves.

use std::net::Ipv4Addr;
use std::sync::Arc;

use anyhow::{Context, Result};
use clap::Args;
use tidelog_broker_server::config::{Config, ConsoleMode, SecurityMode};
use tidelog_broker_server::http::{self, ConsoleFactory, ConsoleRoutes};
use tidelog_client::Client;
use tidelog_console::{Audience, Logins, Settings};
use tokio::net::TcpListener;

use super::with_cluster;
use crate::args::ConnectFlags;
use crate::output;

/// Flags of `tidelog console`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Port to listen on at 127.0.0.1; 0 picks a free port
    #[arg(long, value_name = "PORT", default_value_t = 7170)]
    port: u16,
    /// Reject all changes, including publishing records
    #[arg(long)]
    read_only: bool,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// Serves the console until a signal arrives.
pub(crate) fn run(flags: &Flags) -> Result<()> {
    with_cluster(|signalled| async move {
        // A wrong address or login is reported here, and not only in the browser.
        drop(flags.connect.client().await?);
        let socket = TcpListener::bind((Ipv4Addr::LOCALHOST, flags.port)).await;
        let socket = socket
            .with_context(|| format!("cannot listen on port {}; choose another with --port", flags.port))?;
        let routes = tidelog_console::routes(Settings {
            client: flags.connect.builder().await?,
            logins: Logins::Fixed,
            broker: None,
            audience: Audience::ThisHost,
            is_read_only: flags.read_only,
            allowed_hosts: Vec::new(),
        });
        crate::report!("open this address in a browser, and keep it secret: it grants your permissions");
        let key = uuid::Uuid::new_v4().simple().to_string();
        output::line(&format!("http://{}/{key}/ui/", socket.local_addr()?))?;
        let served = signalled
            .run_until_cancelled(http::serve_alone(socket, routes.console, &key))
            .await;
        Ok(served.transpose().map(drop)?)
    })
}

/// Returns the console of a broker with this configuration, unless no listener serves it.
pub(super) fn of_broker(config: &Config) -> Option<ConsoleFactory> {
    let mode = config.console;
    if mode == ConsoleMode::Off && config.rabbitmq_api_bind.is_none() {
        return None;
    }
    let (broker, security) = (config.broker_id.get(), config.security.clone());
    let allowed_hosts = config.http_allowed_hosts.clone();
    Some(Arc::new(move |address: &str| {
        let routes = tidelog_console::routes(Settings {
            client: Client::builder([address]).client_id("tidelog-console"),
            logins: security
                .certs
                .clone()
                .map_or(Logins::Fixed, |ca| Logins::PerRequest { ca }),
            broker: Some(broker),
            audience: match security.mode {
                SecurityMode::Secure => Audience::Users,
                _ if security.open_network => Audience::Everybody,
                _ => Audience::ThisHost,
            },
            is_read_only: mode == ConsoleMode::ReadOnly,
            allowed_hosts: allowed_hosts.clone(),
        });
        ConsoleRoutes {
            console: (mode != ConsoleMode::Off).then_some(routes.console),
            rabbitmq_api: routes.rabbitmq_api,
        }
    }))
}
