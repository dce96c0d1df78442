//! The HTTP listener of a broker that cannot use its data directory, and waits for the operator.
//! Without it, a liveness probe would restart the broker again and again.

use std::sync::Arc;
use std::time::Duration;

use tidelog_broker::metrics::Metrics;
use tidelog_broker_net::sniff::{ListenerHint, ListenerKind};
use tokio::net::TcpListener;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::StartError;
use super::bound::bind;
use super::listener_factory::ListenerFactory;
use crate::config::Config;
use crate::http::StartProgress;
use crate::open_files::OpenFiles;

/// Time that the failed broker's own HTTP listener gets to release its port.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between attempts to bind that port.
const BIND_INTERVAL: Duration = Duration::from_millis(20);

/// Starts an HTTP listener that serves until `stop` is cancelled. `/livez` returns 200, and
/// `/readyz` returns 503 with `reason`.
pub async fn serve_unusable(
    config: &Config,
    reason: String,
    stop: CancellationToken,
) -> Result<(), StartError> {
    let files = OpenFiles::of_this_process(config)?;
    let certs = config.load_certs()?.map(Arc::new);
    let socket = bind_again(&config.http_bind).await?;
    let sentence = format!(
        "this is the HTTP listener of broker {}, which cannot use its data directory; see /readyz",
        config.broker_id
    );
    let at = (socket, ListenerHint::new(ListenerKind::Http, sentence));
    let progress = StartProgress::starting("opening the store", config.security.mode);
    progress.set_failed(reason);
    let factory = ListenerFactory::new(
        config,
        &files,
        certs,
        Arc::new(Metrics::new()),
        TaskTracker::new(),
    );
    factory.serve_http_at(config, at, (progress, None), stop);
    Ok(())
}

async fn bind_again(address: &str) -> Result<TcpListener, StartError> {
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    loop {
        let bound = bind("HTTP listener", address).await;
        if bound.is_ok() || Instant::now() >= deadline {
            return bound.map(|(socket, _)| socket);
        }
        tokio::time::sleep(BIND_INTERVAL).await;
    }
}
