//! Names the entry of `ca.crt` that vouches for a certificate, so that what was given for that
//! certificate can end with the entry. The name covers subject and key, so a renewed CA keeps it.

use std::sync::Arc;

use rustls::RootCertStore;
use rustls::pki_types::{TrustAnchor, UnixTime};
use rustls::server::WebPkiClientVerifier;

use super::{BrokerCerts, Configs};
use crate::certificate::Certificate;
use crate::expiry::first_to_expire;
use crate::folder::provider;

impl BrokerCerts {
    /// Returns the name of the entry that vouches for a caller's certificate, if one still does.
    pub fn voucher(&self, certificate: &Certificate) -> Option<String> {
        let (own, intermediates) = certificate.chain.split_first()?;
        let vouches = |anchor: &&TrustAnchor<'static>| {
            let roots = RootCertStore::from_iter([(*anchor).clone()]);
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider()).build();
            verifier.is_ok_and(|verifier| {
                verifier
                    .verify_client_cert(own, intermediates, UnixTime::now())
                    .is_ok()
            })
        };
        self.configs().anchors.roots.iter().find(vouches).map(name)
    }

    /// True if `ca.crt` has the entry of this name.
    pub fn has_voucher(&self, voucher: &str) -> bool {
        self.configs().has_voucher(voucher)
    }

    /// Waits until `ca.crt` no longer has the entry of this name.
    pub async fn voucher_removed(&self, voucher: &str) {
        let mut current = self.current.subscribe();
        // The sender lives as long as `self`.
        let _ = current.wait_for(|configs| !configs.has_voucher(voucher)).await;
    }
}

impl Certificate {
    /// Returns the time at which a caller's certificate or one of its intermediates expires, in
    /// milliseconds since 1970.
    pub fn chain_expires_ms(&self) -> i64 {
        let first = first_to_expire(&self.chain, &[]).map(|(_, first)| first);
        // A link that had expired before the handshake was not needed for it.
        first
            .filter(|first| first.remaining_ms() > 0)
            .map_or(self.expires_ms, |first| first.expires_ms)
    }
}

impl Configs {
    fn has_voucher(&self, voucher: &str) -> bool {
        self.anchors.roots.iter().any(|anchor| name(anchor) == voucher)
    }
}

/// Returns 32 hex digits.
fn name(anchor: &TrustAnchor<'_>) -> String {
    let parts = [&*anchor.subject, &*anchor.subject_public_key_info].concat();
    let digest = ring::digest::digest(&ring::digest::SHA256, &parts);
    let start = digest.as_ref().first_chunk().expect("a digest has 32 bytes");
    format!("{:032x}", u128::from_be_bytes(*start))
}
