//! Keeps the broker's certificates current: renewed files, revocations, and warnings before expiry.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tidelog_broker::metrics::Metrics;
use tidelog_broker::ticks;
use tidelog_cluster::image::ClusterImage;
use tidelog_cluster::security::Digest;
use tidelog_tls::{BrokerCerts, CertsError, ChainLink};
use tidelog_types::plural;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Interval between looks at the folder.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);
/// Warnings begin this many days before a certificate of the chain expires.
const WARNING_DAYS: i64 = 30;
const DAY_MS: i64 = 24 * 3_600_000;
/// Interval at which a warning is repeated.
const REMINDER: Duration = Duration::from_hours(1);

/// Passes on the cluster's revoked certificates, now and after each change, until `stop` is
/// cancelled.
pub(super) fn follow_revocations(
    certs: Arc<BrokerCerts>,
    mut images: watch::Receiver<Arc<ClusterImage>>,
    stop: CancellationToken,
) -> impl Future<Output = ()> {
    let publish = move |image: &ClusterImage| {
        let security = Arc::clone(&image.security);
        certs.set_revocations(Arc::new(move |digest| security.is_revoked(&Digest(*digest))));
        Arc::clone(&image.security)
    };
    let mut known = publish(&images.borrow_and_update());
    async move {
        loop {
            let changed = images.wait_for(|image| !Arc::ptr_eq(&image.security, &known));
            let image = match stop.run_until_cancelled(changed).await {
                Some(Ok(image)) => Arc::clone(&image),
                _ => return,
            };
            known = publish(&image);
        }
    }
}

/// Reads the folder periodically until `stop` is cancelled.
pub(super) async fn follow_files(certs: Arc<BrokerCerts>, metrics: Arc<Metrics>, stop: CancellationToken) {
    let mut ticks = ticks::every(RELOAD_INTERVAL);
    let mut logged: Option<CertsError> = None;
    let mut warned: Option<Instant> = None;
    while stop.run_until_cancelled(ticks.tick()).await.is_some() {
        let reloading = Arc::clone(&certs);
        match tokio::task::spawn_blocking(move || reloading.reload()).await {
            Ok(Ok(is_new)) => {
                logged = None;
                if is_new {
                    warned = None;
                    let days = certs.first_to_expire().1.remaining_ms() / DAY_MS;
                    tracing::info!(days_valid = days, "loaded new certificates");
                }
            }
            Ok(Err(error)) => {
                metrics.logins.reload_failures.inc();
                if logged.as_ref() != Some(&error) {
                    tracing::error!(
                        "cannot load the new certificates, so this broker is still using the previous \
                         ones: {error}"
                    );
                    logged = Some(error);
                }
            }
            Err(_) => return,
        }
        let (link, certificate) = certs.first_to_expire();
        metrics
            .logins
            .certificate_expiry
            .set(certificate.expires_ms / 1000);
        let remaining_ms = certificate.remaining_ms();
        if remaining_ms < WARNING_DAYS * DAY_MS && warned.is_none_or(|at| at.elapsed() >= REMINDER) {
            warned = Some(Instant::now());
            let state = match remaining_ms {
                ..=0 if link == ChainLink::Authority => {
                    "has expired, so many clients cannot connect".to_owned()
                }
                ..=0 => "has expired, so no client or broker can connect".to_owned(),
                _ => format!(
                    "expires in less than {}",
                    plural(remaining_ms / DAY_MS + 1, "day")
                ),
            };
            let remedy = match link {
                ChainLink::Own => "renew it with `tidelog cert`",
                ChainLink::Intermediate => "get a new chain from its CA",
                ChainLink::Authority => "replace the CA on all brokers and clients",
            };
            tracing::warn!("{link} {state}; {remedy} (no restart is needed)");
        }
    }
}
