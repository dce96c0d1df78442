//! The parts of the broker that the publisher's tasks share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use tidelog_cluster::ids::BrokerIncarnation;
use tidelog_fair::{Cpu, Limit, Pool};
use tidelog_metadata::Metadata;
use tidelog_producer::{Identity, Verdict};
use tidelog_types::{ProducerEpoch, QueueId, Refusal};
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

use crate::coordinator::Host;
use crate::metrics::Metrics;
use crate::service::exchanges::ExchangeService;
use crate::service::log::{LogService, init_producer};
use crate::service::queues::QueueService;
use crate::share::calls::{Parcel, QueueRecord};

/// Copies share their message until they are sent. This bounds what a large fan-out then takes.
const BATCHES: Limit = Limit {
    name: "publish_batch_bytes",
    unit: "bytes of batches of published messages",
    capacity: 64 * 1024 * 1024,
};

pub(super) struct Context {
    pub(super) metadata: Metadata,
    pub(super) queues: QueueService,
    pub(super) exchanges: ExchangeService,
    pub(super) metrics: Arc<Metrics>,
    pub(super) cpu: Cpu,
    pub(super) batches: Pool,
    pub(super) is_blocked: watch::Sender<bool>,
    /// The time of the last log line about each subscribed queue with a problem.
    pub(super) warned_queues: parking_lot::Mutex<BTreeMap<QueueId, Instant>>,
    log: LogService,
    /// The one that was handed out last.
    identity: Mutex<Option<Identity>>,
    series: u64,
    parcels: AtomicU64,
    blocked_partitions: Gauge,
    failed_copies: Counter,
    refused_copies: Counter,
}

impl Context {
    pub(super) fn new(
        host: &Host<'_>,
        (log, queues, exchanges): (LogService, QueueService, ExchangeService),
        metrics: Arc<Metrics>,
    ) -> Self {
        let context = Self {
            metadata: host.metadata.clone(),
            queues,
            exchanges,
            metrics,
            cpu: host.resources.cpu.clone(),
            batches: host.resources.pool(BATCHES),
            is_blocked: watch::Sender::new(false),
            warned_queues: parking_lot::Mutex::default(),
            log,
            identity: Mutex::new(None),
            series: rand::random(),
            parcels: AtomicU64::new(0),
            blocked_partitions: Gauge::default(),
            failed_copies: Counter::default(),
            refused_copies: Counter::default(),
        };
        let metrics = &context.metrics;
        let help = "Partitions whose published messages wait for a full disk";
        metrics.register(
            "publish_blocked_partitions",
            help,
            context.blocked_partitions.clone(),
        );
        let help = "Copies of published messages that were invalid for their queue, or timed out";
        metrics.register("publish_failed_copies", help, context.failed_copies.clone());
        let help = "Copies of published messages that a queue at its maximum length refused";
        metrics.register("publish_refused_copies", help, context.refused_copies.clone());
        context
    }

    /// Returns an identity that no partition has seen, so an idle one's sequence can be forgotten.
    pub(super) async fn next_identity(&self) -> Result<Identity, Refusal> {
        let mut last = self.identity.lock().await;
        let next = match *last {
            Some(Identity { id, epoch }) if epoch.0 < i16::MAX as u16 => Identity {
                id,
                epoch: ProducerEpoch(epoch.0 + 1),
            },
            _ => Identity {
                id: self.log.new_producer_id(init_producer::TIMEOUT).await?,
                epoch: ProducerEpoch(0),
            },
        };
        *last = Some(next);
        Ok(next)
    }

    pub(super) fn parcel(
        &self,
        owner: BrokerIncarnation,
        mail: Vec<(Vec<u128>, Option<QueueRecord>)>,
    ) -> Parcel {
        Parcel {
            sender: self.metadata.broker(),
            series: self.series,
            number: self.parcels.fetch_add(1, Ordering::Relaxed),
            owner,
            mail,
        }
    }

    /// Notes that a partition has begun or ceased to wait for a full disk.
    pub(super) fn note_blocked(&self, has_begun: bool) {
        self.is_blocked.send_if_modified(|is_blocked| {
            self.blocked_partitions.inc_by(if has_begun { 1 } else { -1 });
            let is_any = self.blocked_partitions.get() > 0;
            std::mem::replace(is_blocked, is_any) != is_any
        });
    }

    pub(super) fn count_copy(&self, verdict: &Verdict) {
        let counter = match verdict {
            Verdict::NoQueue | Verdict::Taken => return,
            Verdict::Full => &self.refused_copies,
            Verdict::Failed(_) => &self.failed_copies,
        };
        counter.inc();
    }
}
