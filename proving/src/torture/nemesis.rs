//! Injects one fault after another into the brokers. Each is healed before the next, though a few
//! kinds combine two faults.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use rand::RngExt;
use rand::rngs::StdRng;
use rustix::process::Signal;
use tidelog_client::Client;
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::disks::SlowDisks;
use tidelog_tests::links::{ClientLinks, Direction, Links, Outage};
use tidelog_tests::retry::insist;
use tidelog_tests::small_disk::SmallDisk;
use tidelog_tests::stalls::Stalls;
use tidelog_toolkit::admin::AdminExt as _;
use tokio_util::task::AbortOnDropHandle;

use super::BROKERS;
use super::bucket::FaultyBucket;
use super::changes::Pause;
use super::log_files::{self, Harm};
use super::members::GROUP;
use super::reshape;
use super::rollback::Rollback;
use super::security::Security;
use super::senders::Recovery;
use super::spares;
use super::thief::Thief;

/// Duration of a fault in milliseconds, from below a broker's session timeout (6 s) to well above
/// it.
const FAULT_MS: std::ops::Range<u64> = 300..12_000;
/// Duration of the calm after a fault, in milliseconds.
const CALM_MS: std::ops::Range<u64> = 500..5_000;
/// Time from the choice of voters to a kill, in milliseconds. The change falls into it.
const VOTER_CHANGE_MS: std::ops::Range<u64> = 0..300;
/// Time from a first fault to a second, in milliseconds. The mark falls into it.
const SECOND_FAULT_MS: std::ops::Range<u64> = 0..3_000;
/// Time from the response to an upload until a kill, in milliseconds. The commit falls into it.
const COMMIT_MS: std::ops::Range<u64> = 0..150;
/// In a run with a bucket, one fault in this many kills an uploader.
const UPLOADER_EVERY: usize = 5;

/// The id of the broker whose disk can be filled.
const SMALL: u32 = 1;
/// Size of that broker's in-memory disk. Only written data uses memory.
const SMALL_DISK_MIB: u32 = 6 * 1024;
/// That broker's disk reserve. With less free space it refuses clients' records. Below half of the
/// reserve it stops replicating them, and with even less it refuses commits.
const RESERVE_MIB: u64 = 512;
/// The free space of a filled disk: enough for the broker to go on running.
const LEFT_BYTES: std::ops::Range<u64> = 100 * MIB..500 * MIB;
const MIB: u64 = 1024 * 1024;
/// Extra delay of each sync on a slow disk.
const SLOW_SYNC: Duration = Duration::from_millis(150);
/// Delay of a slow link, in milliseconds.
const SLOW_LINK_MS: std::ops::Range<u64> = 50..400;
/// Time for which a thief finds a broker with old metadata.
const OLD_METADATA: Duration = Duration::from_secs(4);

/// Puts one broker's data on a disk that can be filled.
pub fn give_a_small_disk(cluster: &mut Cluster) -> Result<SmallDisk> {
    let broker = cluster.broker(SMALL);
    broker.set_env("TIDELOG__BROKER__RESERVE", format!("{RESERVE_MIB}MiB"));
    SmallDisk::mount(broker.data_dir(), SMALL_DISK_MIB)
}

async fn close_connections(client: &Client, random: &mut StdRng) -> Result<()> {
    let admin = client.admin();
    let lists = insist("listing connections", || admin.tools().list_connections()).await?;
    let all = lists
        .into_iter()
        .flat_map(BTreeMap::into_values)
        .flatten()
        .flatten();
    let ids: Vec<_> = all.filter(|_| random.random()).map(|one| one.id).collect();
    // The operator's own connections are among them, so the call may have to be repeated.
    insist("closing connections", || admin.tools().close_connections(&ids))
        .await
        .map(drop)
}

/// One kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Fault {
    /// SIGKILL of one broker.
    Kill,
    /// SIGKILL of two, a moment apart.
    KillTwo,
    /// SIGKILL of all of them at once.
    KillAll,
    /// SIGKILL of all, and the metadata leader comes back with older metadata.
    RollBack,
    /// SIGSTOP, then SIGCONT.
    Pause,
    /// A graceful stop.
    Stop,
    /// Cuts one direction between two brokers.
    CutOneWay,
    /// Cuts both directions between two brokers.
    CutBothWays,
    /// Cuts all traffic to and from one broker.
    Isolate,
    /// Cuts all traffic to one broker, which can still send.
    Deafen,
    /// Cuts every connection that others open to one broker; its own connections work.
    CutInbound,
    /// Cuts only the link between one member and its group's coordinator.
    CutMember,
    /// An operator closes half of all clients' connections.
    CloseConnections,
    /// A pause of one broker while another is killed.
    PauseAndKill,
    /// Fills one broker's disk to a random point within its reserve.
    FillDisk,
    /// All syncs of one broker hang.
    HangDisk,
    /// Each sync of one broker is delayed.
    SlowDisk,
    /// A log file of one broker is deleted.
    DeleteFile,
    /// A log file of one broker is cut short.
    CutFile,
    /// The log files of one broker cannot be read.
    UnreadableFile,
    /// A pause of one broker. In a secure run, a credential is taken away meanwhile.
    RevokeWhilePaused,
    /// Likewise, with SIGKILL.
    RevokeWhileDown,
    /// A bit flips in the log files of each broker, at different records.
    FlipBits,
    /// SIGKILL of one broker while partitions move.
    Move,
    /// SIGKILL of one broker while the voters become one, and again while they become three.
    ChangeVoters,
    /// SIGKILL of one broker while one is removed from the cluster. That one returns empty.
    Retire,
    /// One broker is stopped for 200 ms of every 300.
    Stutter,
    /// One broker stutters, and a moment later another is killed.
    StutterAndKill,
    /// Delays all traffic from one broker to the others.
    SlowLink,
    /// All traffic to one broker shares 1 Mbit/s, and is delayed.
    NarrowLink,
    /// An empty disk is mounted over one running broker's data directory.
    MountOver,
    /// Two brokers join, and one of the five is lost with its data. The cluster must replace its
    /// replicas.
    LoseBroker,
    /// SIGKILL of a leader between the upload of a segment and its commit.
    #[value(skip)]
    KillUploader,
}

impl Fault {
    const ALL: [(Self, u32); 32] = [
        (Self::Kill, 5),
        (Self::KillTwo, 2),
        (Self::KillAll, 2),
        (Self::RollBack, 3),
        (Self::Pause, 4),
        (Self::Stop, 2),
        (Self::CutOneWay, 3),
        (Self::CutBothWays, 3),
        (Self::Isolate, 3),
        (Self::Deafen, 2),
        (Self::CutInbound, 4),
        (Self::CutMember, 5),
        (Self::CloseConnections, 2),
        (Self::PauseAndKill, 2),
        (Self::FillDisk, 3),
        (Self::HangDisk, 3),
        (Self::SlowDisk, 2),
        (Self::DeleteFile, 2),
        (Self::CutFile, 2),
        (Self::UnreadableFile, 2),
        (Self::RevokeWhilePaused, 2),
        (Self::RevokeWhileDown, 2),
        (Self::FlipBits, 2),
        (Self::Move, 4),
        (Self::ChangeVoters, 3),
        (Self::Retire, 3),
        (Self::Stutter, 4),
        (Self::StutterAndKill, 3),
        (Self::SlowLink, 3),
        (Self::NarrowLink, 3),
        (Self::MountOver, 2),
        (Self::LoseBroker, 1),
    ];

    const fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::KillTwo => "kill two",
            Self::KillAll => "kill all",
            Self::RollBack => "roll the metadata leader back",
            Self::Pause => "pause",
            Self::Stop => "stop in order",
            Self::CutOneWay => "cut one way",
            Self::CutBothWays => "cut both ways",
            Self::Isolate => "isolate",
            Self::Deafen => "deafen",
            Self::CutInbound => "cut what others open",
            Self::CutMember => "cut a member off",
            Self::CloseConnections => "close connections",
            Self::PauseAndKill => "pause and kill",
            Self::FillDisk => "fill the disk",
            Self::HangDisk => "hang the disk",
            Self::SlowDisk => "slow the disk down",
            Self::DeleteFile => "delete a log file",
            Self::CutFile => "cut a log file short",
            Self::UnreadableFile => "make log files unreadable",
            Self::RevokeWhilePaused => "pause, and take a credential away",
            Self::RevokeWhileDown => "kill, and take a credential away",
            Self::FlipBits => "flip bits in log files",
            Self::Move => "kill while partitions move",
            Self::ChangeVoters => "kill while the voters change",
            Self::Retire => "kill while a broker is removed",
            Self::Stutter => "stutter",
            Self::StutterAndKill => "stutter and kill",
            Self::SlowLink => "slow a link down",
            Self::NarrowLink => "narrow a link",
            Self::MountOver => "mount a disk over a data directory",
            Self::LoseBroker => "lose one broker of five",
            Self::KillUploader => "kill between upload and commit",
        }
    }

    /// Picks a fault by weight, but repeats none until each has been used once.
    fn draw(injected: &BTreeMap<Self, usize>, random: &mut StdRng) -> Self {
        let mut choices = Self::ALL.to_vec();
        if choices.iter().any(|(fault, _)| !injected.contains_key(fault)) {
            choices.retain(|(fault, _)| !injected.contains_key(fault));
        }
        let total: u32 = choices.iter().map(|(_, weight)| weight).sum();
        let mut at = random.random_range(0..total);
        for (fault, weight) in choices {
            if at < weight {
                return fault;
            }
            at -= weight;
        }
        Self::Kill
    }
}

/// Injects faults into a cluster.
pub struct Nemesis {
    stalls: Option<Stalls>,
    // Must be dropped before the cluster, which can remove its folders only after the unmount.
    disk: SmallDisk,
    cluster: Cluster,
    links: Links,
    client_links: ClientLinks,
    recovery: Arc<Recovery>,
    counts: BTreeMap<Fault, usize>,
    syncs: SlowDisks,
    security: Security,
    topic_changes: Pause,
    pub(super) bucket: Option<FaultyBucket>,
}

impl Nemesis {
    /// Creates a nemesis for a cluster behind `links`. `disk` is one broker's small disk, and
    /// `syncs` controls the syncs of all brokers.
    pub fn new(
        cluster: Cluster,
        (links, client_links): (Links, ClientLinks),
        (disk, syncs): (SmallDisk, SlowDisks),
        recovery: Arc<Recovery>,
        security: Security,
        topic_changes: Pause,
    ) -> Self {
        Self {
            cluster,
            links,
            client_links,
            recovery,
            counts: BTreeMap::new(),
            stalls: None,
            disk,
            syncs,
            security,
            topic_changes,
            bucket: None,
        }
    }

    /// Injects one fault, heals it, and waits briefly. The fault is random unless `only` names it.
    pub async fn inject(&mut self, client: &Client, only: Option<Fault>, random: &mut StdRng) -> Result<()> {
        let fault = only.unwrap_or_else(|| self.next_fault(random));
        *self.counts.entry(fault).or_default() += 1;
        eprintln!("{:.0}: {}", jiff::Timestamp::now(), fault.name());
        self.recovery.cancel();
        let one = random.random_range(1..=BROKERS);
        let other = 1 + (one + random.random_range(0..BROKERS - 1)) % BROKERS;
        let away = Duration::from_millis(random.random_range(FAULT_MS));
        let calm = Duration::from_millis(random.random_range(CALM_MS));
        if fault == Fault::FillDisk {
            self.disk.fill(random.random_range(LEFT_BYTES))?;
        }
        let rollback = match fault {
            Fault::RollBack => Some(Rollback::prepare(&mut self.cluster, client).await?),
            _ => None,
        };
        if matches!(fault, Fault::DeleteFile | Fault::CutFile | Fault::UnreadableFile) {
            // A directory may be replaced only while the other replicas are whole.
            log_files::wait_replicated(client).await?;
        }
        // No topic with three replicas can be created on two brokers, and none may be deleted
        // with replicas on brokers that will be removed.
        let _paused = match fault {
            Fault::Retire | Fault::LoseBroker => Some(self.topic_changes.clone().lock_owned().await),
            _ => None,
        };
        let retired = random.random_range(1..=BROKERS);
        match fault {
            Fault::Retire => reshape::retire(client, retired).await?,
            Fault::LoseBroker => self.lose_broker(client, random).await?,
            Fault::CutMember => self.cut_member(client, random).await?,
            Fault::CloseConnections => close_connections(client, random).await?,
            Fault::KillUploader => self.kill_uploader(client, random).await?,
            Fault::FlipBits => log_files::flip_bits(&self.cluster, client, random).await?,
            Fault::Move => reshape::move_away_and_back(client, random.random_range(1..=BROKERS)).await?,
            Fault::ChangeVoters => {
                reshape::choose_voters(client, &[random.random_range(1..=BROKERS)]).await?;
                tokio::time::sleep(Duration::from_millis(random.random_range(VOTER_CHANGE_MS))).await;
            }
            _ => {}
        }
        let one = match fault {
            Fault::UnreadableFile => {
                log_files::make_unreadable(&mut self.cluster, &self.syncs, client).await?
            }
            _ => one,
        };
        let thief = match (fault, self.security) {
            (Fault::RevokeWhilePaused | Fault::RevokeWhileDown, Security::Secure) => {
                let numbers = (self.counts.values().sum(), self.counts[&fault] - 1);
                Some(Thief::arrive(&self.cluster, client, one, numbers).await?)
            }
            _ => None,
        };
        self.begin(fault, (one, other), random).await?;
        if let Some(rollback) = &rollback {
            rollback.restore()?;
        }
        tokio::time::sleep(away).await;
        self.security.choose_modes(&mut self.cluster, random);
        self.mend_files(fault, one, client).await?;
        if fault == Fault::Retire {
            self.take_back(retired, one, client).await?;
        }
        let attack = match &thief {
            Some(thief) => Some(self.wake_for(thief, one).await?),
            None => None,
        };
        self.heal().await?;
        if fault == Fault::ChangeVoters {
            reshape::choose_voters(client, &(1..=BROKERS).collect::<Vec<_>>()).await?;
            tokio::time::sleep(Duration::from_millis(random.random_range(VOTER_CHANGE_MS))).await;
            self.cluster.broker(other).kill()?;
            self.heal().await?;
        }
        self.recovery.start();
        if matches!(fault, Fault::Move | Fault::ChangeVoters | Fault::Retire) {
            reshape::wait_settled(client).await?;
        }
        drop(attack);
        if let Some(thief) = thief {
            thief.check().await?;
        }
        if let Some(rollback) = rollback {
            rollback.check(client).await?;
        }
        tokio::time::sleep(calm).await;
        Ok(())
    }

    async fn begin(&mut self, fault: Fault, (one, other): (u32, u32), random: &mut StdRng) -> Result<()> {
        let all_except = |broker: u32| (1..=BROKERS).filter(move |id| *id != broker);
        let to = |broker: u32| all_except(broker).map(move |id| -> Direction { (id, broker) });
        let from = |broker: u32| all_except(broker).map(move |id| -> Direction { (broker, id) });
        match fault {
            Fault::Kill | Fault::RevokeWhileDown | Fault::Move | Fault::ChangeVoters | Fault::Retire => {
                self.kill(&[one])
            }
            Fault::KillTwo => self.kill(&[one, other]),
            Fault::KillAll | Fault::RollBack => self.kill(&(1..=BROKERS).collect::<Vec<_>>()),
            Fault::Pause | Fault::RevokeWhilePaused => self.cluster.broker(one).signal(Signal::STOP),
            Fault::Stop => {
                self.cluster.broker(one).stop().await?;
                self.links.close(one);
                Ok(())
            }
            Fault::CutOneWay => {
                self.links.cut([(one, other)]);
                Ok(())
            }
            Fault::CutBothWays => {
                self.links.cut([(one, other), (other, one)]);
                Ok(())
            }
            Fault::Isolate => {
                self.links.cut(to(one).chain(from(one)));
                Ok(())
            }
            Fault::Deafen => {
                self.links.cut(to(one));
                Ok(())
            }
            Fault::CutInbound => {
                self.links.block_inbound(one);
                Ok(())
            }
            Fault::PauseAndKill => {
                self.cluster.broker(one).signal(Signal::STOP)?;
                self.kill(&[other])
            }
            Fault::DeleteFile => self.harm_file(Harm::Delete, one, random).await,
            Fault::CutFile => self.harm_file(Harm::Cut, one, random).await,
            // These faults began before this call.
            Fault::FillDisk
            | Fault::UnreadableFile
            | Fault::FlipBits
            | Fault::CutMember
            | Fault::CloseConnections
            | Fault::LoseBroker
            | Fault::KillUploader => Ok(()),
            Fault::HangDisk => self.syncs.hang(self.cluster.broker(one)),
            Fault::SlowDisk => self.syncs.slow_down(self.cluster.broker(one), SLOW_SYNC),
            Fault::Stutter => self.stutter(one),
            Fault::StutterAndKill => {
                self.stutter(one)?;
                tokio::time::sleep(Duration::from_millis(random.random_range(SECOND_FAULT_MS))).await;
                self.kill(&[other])
            }
            Fault::NarrowLink => {
                self.links.slow_down(to(one), Duration::from_millis(100));
                self.links.narrow(to(one), 125_000);
                Ok(())
            }
            Fault::MountOver => {
                log_files::mount_over(self.cluster.broker(one)).await?;
                self.links.close(one);
                Ok(())
            }
            Fault::SlowLink => {
                let delay = Duration::from_millis(random.random_range(SLOW_LINK_MS));
                self.links.slow_down(from(one), delay);
                Ok(())
            }
        }
    }

    fn next_fault(&self, random: &mut StdRng) -> Fault {
        if self.bucket.is_some() && self.counts.values().sum::<usize>().is_multiple_of(UPLOADER_EVERY) {
            return Fault::KillUploader;
        }
        Fault::draw(&self.counts, random)
    }

    /// Half of the kills come before the store's response, and half race the commit.
    async fn kill_uploader(&mut self, client: &Client, random: &mut StdRng) -> Result<()> {
        let (leader, proxy) = self
            .bucket
            .as_ref()
            .context("a bucket")?
            .catch_uploader(client)
            .await?;
        if random.random() {
            proxy.heal();
            tokio::time::sleep(Duration::from_millis(random.random_range(COMMIT_MS))).await;
        }
        self.kill(&[leader])?;
        proxy.heal();
        Ok(())
    }

    /// Kills all brokers at once, and deletes their data.
    pub(super) fn destroy(&mut self) -> Result<()> {
        self.kill(&(1..=BROKERS).collect::<Vec<_>>())?;
        self.cluster.destroy()
    }

    async fn cut_member(&self, client: &Client, random: &mut StdRng) -> Result<()> {
        let admin = client.admin();
        let coordinator = insist("finding the coordinator", || {
            admin.tools().group_coordinator(GROUP)
        })
        .await?;
        let coordinator = coordinator.context("the group has no coordinator")?;
        let outage = if random.random() {
            Outage::Reset
        } else {
            Outage::Silence
        };
        self.client_links.cut(coordinator.broker_id, outage);
        Ok(())
    }

    fn stutter(&mut self, broker: u32) -> Result<()> {
        let pid = self.cluster.broker(broker).pid().context("a running broker")?;
        self.stalls = Some(Stalls::stutter(pid)?);
        Ok(())
    }

    /// Once the lost broker's replicas are replaced, an empty broker takes its id.
    async fn lose_broker(&mut self, client: &Client, random: &mut StdRng) -> Result<()> {
        spares::add(
            &mut self.cluster,
            &mut self.client_links,
            client,
            self.security,
            self.bucket.as_ref(),
        )
        .await?;
        let lost = random.random_range(1..=spares::ALL_BROKERS);
        self.kill(&[lost])?;
        spares::wait_replaced(client, lost).await?;
        (1..=BROKERS).try_for_each(|id| self.links.open(id))?;
        log_files::replace_directory(self.cluster.broker(lost)).await?;
        spares::remove(&mut self.cluster, client).await
    }

    /// Takes the thief's access away, and lets it at the broker. For a while that broker reaches
    /// the others, but receives no metadata from them.
    async fn wake_for(&mut self, thief: &Thief, id: u32) -> Result<AbortOnDropHandle<()>> {
        self.links.block_inbound(id);
        thief.lose_access().await?;
        let attack = thief.attack();
        self.links.open(id)?;
        match self.cluster.broker(id) {
            broker if broker.pid().is_some() => broker.signal(Signal::CONT)?,
            broker => broker.start()?,
        }
        tokio::time::sleep(OLD_METADATA).await;
        Ok(attack)
    }

    /// Restarts the killed broker, waits until the retired one is removed, and adds that one again.
    async fn take_back(&mut self, retired: u32, killed: u32, client: &Client) -> Result<()> {
        self.links.open(killed)?;
        self.cluster.broker(killed).start()?;
        reshape::wait_removed(self.cluster.broker(retired), client).await?;
        log_files::replace_directory(self.cluster.broker(retired)).await?;
        reshape::restore(client).await
    }

    async fn harm_file(&mut self, harm: Harm, broker: u32, random: &mut StdRng) -> Result<()> {
        harm.inflict(self.cluster.broker(broker), random).await?;
        self.links.close(broker);
        Ok(())
    }

    /// Recovers a broker from a fault of its log files.
    async fn mend_files(&mut self, fault: Fault, broker: u32, client: &Client) -> Result<()> {
        let broker = self.cluster.broker(broker);
        match fault {
            Fault::DeleteFile | Fault::CutFile => {
                self.links.open(broker.id)?;
                log_files::restart(broker, &self.syncs, client).await
            }
            Fault::UnreadableFile => {
                self.syncs.heal(broker)?;
                log_files::mend_unreadable(broker, client).await
            }
            _ => Ok(()),
        }
    }

    fn kill(&mut self, brokers: &[u32]) -> Result<()> {
        // All signals are sent before any wait, so that the brokers die together.
        for id in brokers {
            self.cluster.broker(*id).signal(Signal::KILL)?;
        }
        for id in brokers {
            self.cluster.broker(*id).kill()?;
            self.links.close(*id);
        }
        Ok(())
    }

    /// Heals all faults, and restarts stopped brokers. Fails if a broker does not come up.
    pub async fn heal(&mut self) -> Result<()> {
        self.stalls = None;
        self.links.heal();
        self.client_links.heal();
        self.disk.make_room()?;
        for id in 1..=BROKERS {
            let broker = self.cluster.broker(id);
            self.syncs.heal(broker)?;
            if broker.pid().is_some() {
                broker.signal(Signal::CONT)?;
            }
            self.links.open(id)?;
        }
        self.cluster.start_all()?;
        self.cluster.wait_ready(READY).await
    }

    /// Returns how often each kind of fault was injected.
    pub fn counts(&self) -> Vec<(&'static str, usize)> {
        self.counts
            .iter()
            .map(|(fault, count)| (fault.name(), *count))
            .collect()
    }

    /// Returns the cluster under test.
    pub fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    /// Keeps the data and logs, and returns their folder.
    pub fn keep(&mut self) -> PathBuf {
        self.disk.keep();
        if let Some(bucket) = &mut self.bucket {
            eprintln!("the bucket's data are in {}", bucket.garage.keep().display());
        }
        self.cluster.keep()
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn every_fault_is_injected_before_any_repeats() {
        let (mut injected, mut random) = (BTreeMap::new(), StdRng::seed_from_u64(1));
        for _ in Fault::value_variants() {
            injected.insert(Fault::draw(&injected, &mut random), 1);
        }
        assert!(injected.keys().eq(Fault::value_variants()), "{injected:?}");
    }
}
