//! `tidelog recover`: makes a backup or a surviving data directory part of a new cluster.
//!
//! The old metadata is first saved to a file, which keeps brokers from starting. Every later step
//! works from that file and may be repeated. Removing it ends the recovery.

mod from_bucket;
mod handover;
mod new_id;
mod preview;

use std::net::{TcpStream, ToSocketAddrs as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use tidelog_broker_server::offline::{Inventory, Reach, SAVED_FILE, SavedMetadata, fill_gaps};
use tidelog_broker_server::restore::{Handover, NoListener, Silence};
use tidelog_cluster::recovery::{self, Survivors};
use tidelog_cluster::{ClusterImage, census};
use tidelog_storage::{DirectoryMeta, RocksOptions, RocksStore};
use tidelog_toolkit::moment::moment;
use tidelog_types::{BrokerId, ClusterId};
use uuid::Uuid;

use self::preview::Preview;
use super::backup::destination::is_in_destination;
use super::backup::manifest::{self, Manifest};
use super::backup::moment::absent;
use super::backup::pace::Pace;
use super::bucket::{AccessFlags, reporting};
use super::confirm::{self, ConfirmFlag};
use super::durable::{sync_folder_of, write_durably};
use super::log::{self, metadata_of};
use crate::exit::{Exit, Failure};
use crate::output::{self, OutputFlag, OutputFormat, join};

const DIAL_TIMEOUT: Duration = Duration::from_secs(1);

/// Flags of `tidelog recover`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// A stopped broker's data directory, or a copy of a backup. With --from, a folder that gets a
    /// directory for each broker
    dir: PathBuf,
    /// Restore a restore point of this bucket; by default the newest
    #[arg(long, value_name = "URL", conflicts_with = "join")]
    from: Option<String>,
    /// Take the last restore point up to this time, such as 2026-11-30T14:00Z or -1h
    #[arg(long, value_name = "TIME", value_parser = moment, allow_hyphen_values = true, requires = "from")]
    at: Option<i64>,
    /// Restore only this broker, with DIR as its data directory
    #[arg(long, value_name = "ID", requires = "from", conflicts_with = "trial")]
    broker: Option<u32>,
    /// The lost cluster, if the bucket holds several
    #[arg(long, value_name = "ID", requires = "from")]
    cluster_id: Option<Uuid>,
    /// Make a drill: the old cluster goes on, and none of its objects is changed
    #[arg(long, conflicts_with = "join")]
    trial: bool,
    /// The old cluster's bucket, which the new one takes over. Only without --from
    #[arg(long, value_name = "URL", conflicts_with_all = ["from", "join", "trial"])]
    bucket: Option<String>,
    #[command(flatten)]
    bucket_access: AccessFlags,
    /// Show what is kept and what is lost, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// The other brokers whose directories or backups will join. With --from, all brokers that get
    /// records; by default those that were up
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    with: Vec<u32>,
    /// Go on although some partitions have lost acknowledged records
    #[arg(long)]
    accept_loss: bool,
    /// Join backups that were taken at different times, although work done between them can be lost
    #[arg(long, conflicts_with = "from")]
    accept_different_times: bool,
    /// Go on although the old cluster may still run. It then no longer takes writes
    #[arg(long)]
    force: bool,
    /// Join the cluster that was created from another directory, instead of creating one
    #[arg(long, value_name = "CLUSTER_ID", conflicts_with_all = ["dry_run", "with", "force"])]
    join: Option<Uuid>,
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    output: OutputFlag,
}

/// Runs the command.
pub(crate) fn run(flags: &Flags) -> Result<()> {
    super::keep_files_private();
    if let Some(url) = &flags.from {
        return from_bucket::run(flags, url);
    }
    let dir = flags.dir.as_path();
    if is_in_destination(dir) && !(flags.dry_run && dir.join(SAVED_FILE).exists()) {
        let text = format!(
            "{} is the backup itself; copy its folder `latest`, and recover the copy",
            dir.display()
        );
        return Err(Failure::usage(text).into());
    }
    ensure!(
        flags.dry_run || !RocksStore::is_in_use(dir),
        "{} is in use; stop its broker first",
        dir.display()
    );
    let backup = Manifest::read(dir)?;
    if let Some(backup) = backup.as_ref().filter(|_| !flags.dry_run) {
        backup.check(dir, &mut Pace::new(u64::MAX))?;
    }
    if backup.is_some() && (flags.join.is_some() || !flags.with.is_empty()) {
        check_times(flags)?;
    }
    match flags.join {
        Some(cluster) => join_cluster(flags, ClusterId(cluster)),
        None => found_cluster(flags, backup.map(|backup| backup.began_ms)),
    }
}

/// Refuses to join a backup with others unless it has all partitions. Otherwise a queue's or a
/// group's progress can be newer than the topic to which it has passed its records on.
fn check_times(flags: &Flags) -> Result<()> {
    let (dir, broker) = (flags.dir.as_path(), log::open(&flags.dir)?.directory().broker);
    if flags.accept_different_times || absent(metadata_of(dir, Reach::Stored)?.image(), broker).is_empty() {
        return Ok(());
    }
    let risk = "this backup lacks some partitions, and the others show other times. A record that was passed on \
                between two backups, such as a dead letter, may count as finished although its copy is missing";
    ensure!(
        flags.dry_run,
        "{risk}; restore the bucket instead, or pass --accept-different-times"
    );
    crate::report!("tidelog: warning: {risk}");
    Ok(())
}

fn found_cluster(flags: &Flags, backup_began_ms: Option<i64>) -> Result<()> {
    let dir = flags.dir.as_path();
    let view = log::open(dir)?;
    let (owner, old) = (view.directory(), metadata_of(dir, Reach::Stored)?);
    let survivors = survivors(&old, owner.broker, &flags.with)?;
    let cluster = new_id::admitting(old.image().cluster_id, survivors.others.iter().copied());
    let unfinished = old.image().lineage.unfinished();
    let cluster = unfinished.map_or(cluster, |earlier| new_id::repeating(cluster, earlier.cluster));
    let mut recovery = recovery::recover(old.image(), &old.voters(), &survivors, cluster);
    census::begin(
        &mut recovery.image,
        &survivors,
        jiff::Timestamp::now().as_millisecond().unsigned_abs(),
    );
    let Inventory { gaps, unreadable, .. } = Inventory::take(&view, &recovery.image, false)?;
    ensure!(unreadable.is_empty(), "{}", unreadable.join("; "));
    drop(view);
    let mut shown = Preview::of((owner.broker, backup_began_ms), &old, &recovery, &gaps);
    if flags.output.output != OutputFormat::Json {
        shown.print()?;
    }
    let runtime = super::runtime()?;
    let handover = runtime.block_on(handover::prepare(flags, old.image()))?;
    if flags.dry_run {
        return output::done(flags.output.output, &shown, "nothing was changed (dry run)");
    }
    ensure!(
        recovery.losses.is_empty() || flags.accept_loss,
        "some partitions have no replica left that was in sync; name other surviving brokers with --with, or pass \
         --accept-loss"
    );
    if !(flags.force || flags.trial) {
        refuse_living_cluster(old.image(), &old.voters())?;
    }
    confirm::ask(flags.confirm, "Create a new cluster from this directory?")?;
    if let Some(silence) = handover.as_ref().and_then(|handover| handover.silence.as_ref()) {
        runtime.block_on(await_silence(flags, silence))?;
    }

    let store = begin(dir, owner, &old, cluster)?;
    if let Some(handover) = handover {
        runtime.block_on(handover.complete(old.image(), &mut recovery))?;
    } else if old.image().bucket.is_active() {
        Handover::skip(old.image(), &mut recovery);
    }
    // Otherwise the brokers fill the gaps, once they have compared their logs.
    if recovery.image.lineage.unfinished().is_none() {
        fill_gaps(&*store, &gaps)?;
    }
    runtime.block_on(old.found(dir, owner, recovery.image))?;
    end(dir, &store)?;
    shown.cluster_id = Some(cluster.to_string());
    let sentence = format!(
        "created cluster {cluster}. Run `tidelog recover DIR --join {cluster}` on each broker that --with named, then \
         start all brokers, the rest on empty directories. Each must have broker {} in its --cluster",
        owner.broker
    );
    output::done(flags.output.output, &shown, &sentence)
}

fn join_cluster(flags: &Flags, cluster: ClusterId) -> Result<()> {
    let dir = flags.dir.as_path();
    let (owner, old) = (log::open(dir)?.directory(), metadata_of(dir, Reach::Stored)?);
    // Its votes there must not be forgotten (M30).
    ensure!(
        old.image().cluster_id != Some(cluster),
        "{} already belongs to cluster {cluster}; --join takes the id that `tidelog recover` printed",
        dir.display()
    );
    ensure!(
        flags.accept_loss || new_id::admits(cluster, old.image().cluster_id, owner.broker),
        "{} cannot join cluster {cluster}: it belongs to another cluster than the recovered one, or --with did \
         not name broker {}. Check the directory. To keep its records, recover again from your copies, and \
         name it. With --accept-loss it joins, and its logs are cut to those of the named brokers",
        dir.display(),
        owner.broker
    );
    confirm::ask(
        flags.confirm,
        &format!("Move broker {} to cluster {cluster} permanently?", owner.broker),
    )?;
    let store = begin(dir, owner, &old, cluster)?;
    super::runtime()?.block_on(SavedMetadata::join(dir, owner, cluster))?;
    end(dir, &store)?;
    let shown = serde_json::json!({"cluster_id": cluster.to_string(), "broker_id": owner.broker.get()});
    let sentence = format!(
        "broker {} joins cluster {cluster} at its next start",
        owner.broker
    );
    output::done(flags.output.output, &shown, &sentence)
}

fn survivors(old: &SavedMetadata, founder: BrokerId, others: &[u32]) -> Result<Survivors> {
    let image = old.image();
    ensure!(
        image.broker(founder).is_some(),
        "broker {founder} is not in its own metadata; use another broker's directory"
    );
    let known = |id: &u32| {
        let ids: Vec<_> = image.brokers.keys().map(|broker| broker.get()).collect();
        let text = format!("the cluster had no broker {id}; its brokers were {}", join(&ids));
        let broker = BrokerId::new(*id).filter(|broker| image.broker(*broker).is_some());
        broker.ok_or_else(|| Failure::new(Exit::NotFound, text))
    };
    let others = others.iter().map(known).collect::<Result<_, _>>()?;
    Ok(Survivors { founder, others })
}

/// Fails if the old cluster may still work. Clients would then write to both.
fn refuse_living_cluster(old: &ClusterImage, voters: &[BrokerId]) -> Result<()> {
    let answers = |voter: &BrokerId| {
        let addresses = old
            .broker(*voter)
            .and_then(|known| known.peer_address.to_socket_addrs().ok());
        let mut addresses = addresses.into_iter().flatten();
        addresses.any(|address| TcpStream::connect_timeout(&address, DIAL_TIMEOUT).is_ok())
    };
    let living: Vec<_> = voters
        .iter()
        .copied()
        .filter(answers)
        .map(BrokerId::get)
        .collect();
    if 2 * living.len() > voters.len() {
        bail!(
            "the old cluster may still work, because its voters {} accept connections; stop them, or pass \
             --trial for a drill beside it, or --force if those are other programs",
            join(&living)
        );
    }
    Ok(())
}

/// Fails if the old cluster writes another restore point.
async fn await_silence(flags: &Flags, silence: &Silence) -> Result<()> {
    let (began, length) = (Instant::now(), silence.length);
    let text = || {
        let seconds = length.saturating_sub(began.elapsed()).as_secs() + 1;
        format!("waiting {seconds} s more, to see whether the old cluster still writes restore points")
    };
    ensure!(
        flags.force || !reporting(silence.is_broken(), text).await?,
        "the old cluster still runs, because it has written a new restore point; stop its brokers, or pass \
         --trial for a drill beside it"
    );
    Ok(())
}

/// Locks the directory, saves its metadata, and gives it to `cluster`.
fn begin(
    dir: &Path,
    owner: DirectoryMeta,
    old: &SavedMetadata,
    cluster: ClusterId,
) -> Result<Arc<RocksStore>> {
    ensure!(
        metadata_of(dir, Reach::Stored)? == *old,
        "a broker has used {} meanwhile; stop it, and run this command again",
        dir.display()
    );
    // Opening the store changes the files that the manifest lists.
    remove_durably(&dir.join(manifest::FILE))?;
    let mut options = RocksOptions::new(owner.broker, None, owner.directory);
    options.keeps_ballast = false;
    let store = RocksStore::open(dir, options, Arc::new(NoListener))?;
    write_durably(&dir.join(SAVED_FILE), &old.to_bytes())?;
    store.change_cluster(cluster)?;
    Ok(store)
}

fn end(dir: &Path, store: &RocksStore) -> Result<()> {
    store.close()?;
    remove_durably(&dir.join(SAVED_FILE))
}

fn remove_durably(path: &Path) -> Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        removed => removed
            .and_then(|()| sync_folder_of(path))
            .with_context(|| format!("removing {}", path.display())),
    }
}
