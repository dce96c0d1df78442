//! The settings with which a program embeds the console.

use std::path::PathBuf;

use serde::Serialize;
use tidelog_client::client::ClientBuilder;

/// The settings of one console.
#[derive(Debug)]
pub struct Settings {
    /// The client with which the console reaches the cluster.
    pub client: ClientBuilder,
    /// The source of that client's login.
    pub logins: Logins,
    /// The broker that serves the console, if one does.
    pub broker: Option<u32>,
    /// The callers that the listener lets in. The page shows it.
    pub audience: Audience,
    /// True if every change is refused.
    pub is_read_only: bool,
    /// Hosts whose pages may make changes, besides the one that a request names.
    pub allowed_hosts: Vec<String>,
}

/// The source of the login with which the console calls brokers.
#[derive(Debug)]
pub enum Logins {
    /// All requests use [`Settings::client`] as it is.
    Fixed,
    /// A request's `Authorization` header is passed on, over TLS.
    PerRequest {
        /// A folder with the cluster's `ca.crt`.
        ca: PathBuf,
    },
}

/// The callers that can use a console.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Audience {
    /// Every program on this host.
    ThisHost,
    /// Every host that reaches the address.
    Everybody,
    /// Users who log in.
    Users,
}
