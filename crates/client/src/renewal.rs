//! Shows each new token to all brokers, which prolongs the open streams. A worker's locks and a
//! member's partitions therefore outlast the token with which they began.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use crate::connection::{Channel, Connections};
use crate::runtime::AbortOnDrop;
use crate::tokens::Tokens;
use crate::wire;

/// A broker may need 10 s to learn a provider's new key.
const MAX_ATTEMPTS: usize = 12;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(5);

/// Keeps a client's token fresh. Never returns.
pub(crate) async fn run(tokens: Arc<Tokens>, connections: Arc<Connections>) {
    tokens.renew().await;
    loop {
        let showing = join_all(connections.channels().into_iter().map(show));
        let _until_the_next = AbortOnDrop(tokio::spawn(showing).abort_handle());
        tokens.renew().await;
    }
}

/// Any call shows the token. This one needs no right.
async fn show(channel: Channel) {
    for _ in 0..MAX_ATTEMPTS {
        match wire::unary(
            channel.clone(),
            tidelog_api::v1::RightsRequest::default(),
            TIMEOUT,
        )
        .await
        {
            // A connection that has broken has no streams left.
            Err(error) if error.is_retriable() && error.is_outcome_unknown() => {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            Err(error) if error.is_denied() => {
                return tracing::warn!(broker = %channel.address(), "the new token was refused: {error}");
            }
            _ => return,
        }
    }
}
