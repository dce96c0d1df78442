//! Secure clusters: their certificates, their users, and clients that log in.

use std::path::PathBuf;

use anyhow::Result;
use tidelog_client::Client;
use tidelog_client::client::ClientBuilder;

use crate::cluster::{Cluster, READY};
use crate::program::Program;

/// The super user, for whom every secure cluster has a certificate.
pub const ADMIN: &str = "admin";

/// A broker's policy towards its callers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// The broker has no certificate.
    Open,
    /// TLS and logins are optional.
    Migrating,
    /// TLS and a login are required. Clients on loopback may still use plain text.
    Secure,
}

/// Starts a secure cluster, and waits until it serves. `extra` goes on each broker's command line.
pub async fn start(brokers: u32, extra: &[&str]) -> Result<Cluster> {
    let mut cluster = Cluster::prepare(brokers, false, extra)?;
    configure(&mut cluster)?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    Ok(cluster)
}

/// Makes the certificates, and makes every broker secure from its next start.
pub fn configure(cluster: &mut Cluster) -> Result<()> {
    certify(cluster)?;
    for id in 1..=cluster.brokers().len() as u32 {
        set_mode(cluster, id, Mode::Secure);
    }
    Ok(())
}

/// Makes or renews the certificates of all brokers and of the super user.
pub fn certify(cluster: &Cluster) -> Result<()> {
    certify_with(cluster, &Program::of(cluster))
}

/// Like [`certify`], by a runner that has an environment of its own.
pub fn certify_with(cluster: &Cluster, program: &Program) -> Result<()> {
    let brokers = cluster.brokers().iter();
    let mut words = vec!["cert".to_owned(), certs(cluster).display().to_string()];
    words.extend(brokers.map(|broker| format!("--broker={}=localhost", broker.id)));
    words.push(format!("--user={ADMIN}"));
    program
        .ok(&words.iter().map(String::as_str).collect::<Vec<_>>())
        .map(drop)
}

/// Runs `tidelog cert` on the cluster's folder of certificates.
pub fn cert(cluster: &Cluster, words: &[&str]) -> Result<()> {
    let folder = certs(cluster).display().to_string();
    Program::of(cluster)
        .ok(&[&["cert", &folder], words].concat())
        .map(drop)
}

/// Sets a broker's mode for its next starts.
pub fn set_mode(cluster: &mut Cluster, id: u32, mode: Mode) {
    const CERTS: &str = "TIDELOG__SECURITY__CERTS";
    let folder = certs(cluster).join(format!("broker-{id}"));
    let broker = cluster.broker(id);
    match mode {
        Mode::Open => broker.remove_env(CERTS),
        Mode::Migrating | Mode::Secure => broker.set_env(CERTS, folder),
    }
    broker.set_env(
        "TIDELOG__SECURITY__ALLOW_OPEN_NETWORK",
        (mode == Mode::Migrating).to_string(),
    );
}

/// Returns the folder with `ca.crt`, and with a folder for each holder of a certificate.
pub fn certs(cluster: &Cluster) -> PathBuf {
    cluster.folder().join("certs")
}

/// Returns a runner of commands as the super user.
pub fn admin(cluster: &Cluster) -> Program {
    Program::of(cluster).with_env("TIDELOG_CERTS", certs(cluster).join(ADMIN))
}

/// Returns a builder of a client that logs in with a user's certificate.
pub fn client(cluster: &Cluster, user: &str) -> ClientBuilder {
    Client::builder(cluster.bootstrap()).certs(certs(cluster).join(user))
}

/// Creates a user, and returns its password. Each rule is a pair such as `("write", "topic:t")`.
pub fn create_user(cluster: &Cluster, name: &str, rules: &[(&str, &str)]) -> Result<String> {
    let admin = admin(cluster);
    let password = admin.ok(&["user", "create", name])?;
    for (operations, resource) in rules {
        admin.ok(&["acl", "add", name, operations, resource])?;
    }
    Ok(password.trim().to_owned())
}
