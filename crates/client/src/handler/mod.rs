//! Runs a function for each record of a group or a queue.
//!
//! ```no_run
//! # async fn charge(order: &[u8]) -> std::io::Result<()> { Ok(()) }
//! # async fn example(client: tidelog_client::Client) -> tidelog_client::Result<()> {
//! use tidelog_client::Delivery;
//! use tidelog_client::handler::stop_signal;
//!
//! let payment = client.group("payment").topics(["orders"]);
//! let payment = payment.concurrency(256).dead_letters("orders-dead");
//! payment
//!     .run(stop_signal(), async move |order: Delivery| {
//!         Ok(charge(order.value.as_deref().unwrap_or_default()).await?)
//!     })
//!     .await
//! # }
//! ```
//!
//! A [`Runner`] has the options, and describes what follows a failure, a rebalance or a stop.

mod call;
mod dead_letters;
mod group;
pub(crate) mod input;
#[cfg(feature = "json")]
pub(crate) mod json;
mod monitor;
mod pool;
mod queue;
mod runner;
mod transactional;
mod watch;
mod worker;

pub use input::FromDelivery;
pub use monitor::{Monitor, Stats, UnfinishedRecord};
pub use pool::GiveUp;
pub use runner::Runner;
pub use tidelog_member::scheduler::Order;

/// Returns a future that ends at Ctrl-C, or at the SIGTERM with which systemd, Docker and
/// Kubernetes stop a program. From its first poll on, these signals no longer end the process.
pub async fn stop_signal() {
    #[cfg(unix)]
    let terminated = async {
        use tokio::signal::unix::{SignalKind, signal};
        signal(SignalKind::terminate()).ok()?.recv().await
    };
    #[cfg(not(unix))]
    let terminated = async { None::<()> };
    tokio::select! {
        Ok(()) = tokio::signal::ctrl_c() => {}
        Some(()) = terminated => {}
        else => std::future::pending().await,
    }
}
