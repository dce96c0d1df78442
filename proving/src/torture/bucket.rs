//! The bucket of a run: Garage behind a proxy, which fails independently of the brokers.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tidelog_client::Client;
use tidelog_tests::bucket::{Garage, Proxy, Store, StoreFault};
use tidelog_tests::cluster::Broker;
use tidelog_tests::retry::{TIMEOUT, insist};
use tidelog_tests::{python, wait};
use tidelog_toolkit::admin::{AdminExt as _, topic_settings};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::steps::Counts;
use super::{TOPIC, changes};

/// Time between restore points.
pub(super) const INTERVAL: Duration = Duration::from_secs(3);
/// Records leave the disks as soon as they are in a segment.
pub(super) const CONFIGS: [(&str, &str); 3] = [
    ("segment.bytes", "262144"),
    ("segment.ms", "5000"),
    ("local.retention.ms", "1"),
];
/// A hang often outlasts this deadline, so that requests land after their callers gave up.
const REQUEST_TIMEOUT_MS: &str = "8000";
const FAULT_MS: Range<u64> = 500..15_000;
const CALM_MS: Range<u64> = 3_000..20_000;
const FAULTS: [(&str, StoreFault); 7] = [
    ("hang", StoreFault::Hang),
    ("cut", StoreFault::Cut),
    ("503", StoreFault::Unavailable),
    ("delay", StoreFault::Delay(Duration::from_millis(400))),
    ("403", StoreFault::Forbidden),
    ("full", StoreFault::Full),
    ("down", StoreFault::Down),
];

pub(super) struct FaultyBucket {
    pub(super) store: Store,
    /// The holder of this lock chooses the fault.
    proxy: Arc<Mutex<Proxy>>,
    faults: Option<AbortOnDropHandle<()>>,
    counts: Counts,
    pub(super) garage: Garage,
}

impl FaultyBucket {
    pub(super) async fn start() -> Result<Self> {
        let garage = Garage::start(&python::scratch()?).await?;
        let proxy = Proxy::before(garage.address())?;
        let store = garage.store_at(proxy.address()).every(INTERVAL);
        Ok(Self {
            store: store.encrypted(garage.credentials().parent().context("Garage's folder")?)?,
            proxy: Arc::new(Mutex::new(proxy)),
            faults: None,
            counts: Counts::default(),
            garage,
        })
    }

    pub(super) fn attach(&self, broker: &mut Broker) {
        self.store.attach(broker);
        broker.set_env("TIDELOG__BUCKET__TIMEOUT_MS", REQUEST_TIMEOUT_MS);
        broker.set_env("TIDELOG__BUCKET__MEMORY", "32MiB");
    }

    /// Injects each kind of fault in turn, until [`Self::heal`].
    pub(super) fn begin_faults(&mut self, seed: u64) {
        let (proxy, counts) = (Arc::clone(&self.proxy), self.counts.clone());
        let mut random = StdRng::seed_from_u64(seed);
        self.faults = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            for (name, fault) in FAULTS.into_iter().cycle() {
                sleep(Duration::from_millis(random.random_range(CALM_MS))).await;
                let (proxy, time) = (
                    proxy.lock().await,
                    Duration::from_millis(random.random_range(FAULT_MS)),
                );
                eprintln!("{:.0}: the store: {name} for {time:.1?}", jiff::Timestamp::now());
                counts.add(name);
                proxy.inject(fault);
                sleep(time).await;
                proxy.heal();
            }
        })));
    }

    /// Ends the faults, and returns the proxy.
    pub(super) async fn heal(&mut self) -> OwnedMutexGuard<Proxy> {
        self.faults = None;
        let proxy = Arc::clone(&self.proxy).lock_owned().await;
        proxy.heal();
        proxy
    }

    /// Waits until a segment of the main topic is stored, and withholds the response. Returns that
    /// partition's leader, and the proxy to heal.
    pub(super) async fn catch_uploader(&self, client: &Client) -> Result<(u32, OwnedMutexGuard<Proxy>)> {
        let proxy = Arc::clone(&self.proxy).lock_owned().await;
        proxy.inject(StoreFault::HoldSegments);
        proxy.take_segments();
        let leader = wait::until("an upload", TIMEOUT, async || {
            let topic = client.admin().describe_topic(TOPIC).await?;
            let stored = proxy.take_segments().concat();
            let mut partitions = topic.partitions.iter();
            let found =
                partitions.find(|one| stored.contains(&format!("/{}/{}/", topic.topic_id, one.partition)));
            found.and_then(|one| one.leader).context("no segment was stored")
        });
        Ok((leader.await?, proxy))
    }

    pub(super) fn counts(&self) -> BTreeMap<&'static str, usize> {
        self.counts.0.lock().clone()
    }
}

/// Gives [`CONFIGS`] to the topics of all loads. The changing topic is created with its own.
pub(super) async fn evict_early(client: &Client) -> Result<()> {
    let admin = client.admin();
    let change = topic_settings(CONFIGS);
    for topic in admin.list_topics(false).await?.topics {
        if topic.name != changes::TOPIC {
            insist("setting local retention", || {
                admin.tools().alter_topic_configs(&topic.name, change.clone())
            })
            .await?;
        }
    }
    Ok(())
}
