//! TLS for brokers and clients, and the certificates that name them.
//!
//! A cluster has one CA. A certificate names its holder in a URI, `tidelog://broker/1` or
//! `tidelog://user/ada`, never in its subject. Each holder has a folder with `ca.crt`, `tls.crt`
//! and `tls.key`, the names in a Kubernetes TLS secret.
//!
//! - `folder`, `key`: read such a folder
//! - `trust`, `der`: the certificates that a `ca.crt` vouches for
//! - `stream`: a connection, encrypted or not
//! - `hooked`: a connection whose owner sees every read
//! - `failure`: explains a failed handshake
//! - `client`: dials a broker as a client
//! - `certificate`, `expiry`, `broker`: a broker's side (feature `broker`)
//! - `issue`: makes certificates (feature `issue`)

#[cfg(feature = "broker")]
mod broker;
#[cfg(feature = "broker")]
mod certificate;
mod client;
mod der;
#[cfg(feature = "broker")]
mod expiry;
mod failure;
mod folder;
mod hooked;
#[cfg(feature = "issue")]
mod issue;
mod key;
mod stream;
mod trust;

#[cfg(feature = "broker")]
pub use broker::{BrokerCerts, ClientAuth, Revocations};
#[cfg(feature = "broker")]
pub use certificate::{Certificate, Holder};
pub use client::ClientCerts;
#[cfg(feature = "broker")]
pub use expiry::ChainLink;
pub use failure::TlsFailure;
pub use folder::{CA_FILE, CERTIFICATE_FILE, CertsError, Identity, KEY_FILE};
pub use hooked::{HookedStream, ReadHook};
#[cfg(feature = "issue")]
pub use issue::{Authority, CA_KEY_FILE, PREVIOUS_FILE, Validity};
pub use stream::Stream;
pub use trust::HostCheck;

#[cfg(test)]
mod tests;
