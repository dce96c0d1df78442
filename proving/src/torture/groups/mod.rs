//! The torture of consumer groups: with every default setting, a group must get each acknowledged
//! record of its topic.
//!
//! A `sender` and the `members` of six libraries use three `brokers`. The run takes one step after
//! another on this `site`: first a fixed round of known ways to lose records, then steps that a
//! seed chooses. The account collects all violations, so that one does not hide the next.

mod brokers;
mod members;
mod sender;
mod site;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tidelog_history::account::Place;
use tidelog_tests::retry::TIMEOUT;
use tidelog_tests::wait;
use tidelog_types::plural;

use brokers::Fault;
use members::Library;
use site::{DAY, Site, TOPICS};

/// A topic that no group reads. Its retention shows that the brokers believe their clocks.
const UNREAD: &str = "unread";
/// After this time a topic is not new, and no leader remembers an earlier group's first fetch.
const HOUR: Duration = Duration::from_hours(1);
/// Duration of a fault in milliseconds, from below a broker's session timeout to above it.
const FAULT_MS: std::ops::Range<u64> = 300..9_000;
const MAX_PARTITIONS: u32 = 6;

/// Runs the fixed round, and then random steps for `duration`. Prints the account, and fails if it
/// has a violation.
pub async fn run(duration: Duration, seed: u64, keep: bool) -> Result<()> {
    let mut site = Site::start(keep).await?;
    if keep {
        eprintln!(
            "the data and logs are in {}",
            site.brokers.cluster.folder().display()
        );
    }
    let result = take_steps(&mut site, duration, &mut StdRng::seed_from_u64(seed)).await;
    print!("{}", site.account.lock());
    let violations = site.account.lock().violation_count();
    let result = result.and_then(|()| match violations {
        0 => Ok(()),
        _ => bail!("the account has {}", plural(violations, "violation")),
    });
    let cluster = &mut site.brokers.cluster;
    result.with_context(|| format!("the data and logs are in {}", cluster.keep().display()))
}

async fn take_steps(site: &mut Site, duration: Duration, random: &mut StdRng) -> Result<()> {
    begin(site).await?;
    known_losses(site).await?;
    let end = Instant::now() + duration;
    while Instant::now() < end {
        random_step(site, random).await?;
        let mut targets = site.targets(&TOPICS);
        targets.retain(|_| random.random_ratio(1, 3));
        site.sender.send(&targets, random.random_range(1..10), 0).await?;
        site.audit().await?;
    }
    site.step("a fresh member of each group reads to the end");
    let all = site.readers(&TOPICS);
    site.drain(&all).await?;
    site.scale(&all, 0).await
}

async fn begin(site: &mut Site) -> Result<()> {
    site.step("groups begin at topics with older records");
    for topic in TOPICS.into_iter().chain([UNREAD]) {
        site.create(topic).await?;
    }
    site.send(&TOPICS, 5).await?;
    site.pass(HOUR).await?;
    for (library, topic) in Library::ALL.into_iter().zip(TOPICS.into_iter().cycle()) {
        site.add_group(library.name().to_owned(), topic, library);
    }
    site.begin(&site.readers(&TOPICS)).await
}

/// Takes all groups through each way in which version 1.1.0 lost records.
async fn known_losses(site: &mut Site) -> Result<()> {
    let all = site.readers(&TOPICS);
    site.step("groups with two quiet partitions restart, and 30 records arrive in between");
    site.scale(&all, 0).await?;
    site.send(&TOPICS, 10).await?;
    catch_up(site).await?;

    site.step("topics are created again under running groups, and get 60 records");
    for topic in TOPICS {
        site.recreate(topic, 20).await?;
    }
    site.let_read(&all).await;
    catch_up(site).await?;

    site.step("topics are created again under stopped groups, and get 30 records");
    site.scale(&all, 0).await?;
    for topic in TOPICS {
        site.recreate(topic, 10).await?;
    }
    catch_up(site).await?;

    site.step("groups rest for eight days, and then 99 records arrive");
    site.scale(&all, 0).await?;
    site.pass(8 * DAY).await?;
    site.send(&TOPICS, 33).await?;
    catch_up(site).await?;

    site.step("groups are behind in 1,500 records of eight days, and committed two days ago");
    site.scale(&all, 0).await?;
    site.send_backlog(&TOPICS.map(|topic| (topic, 0))).await?;
    site.send_backlog(&[(UNREAD, 0)]).await?;
    site.pass(6 * DAY).await?;
    site.read_a_little(&all).await?;
    site.pass(2 * DAY).await?;
    wait::until("retention in a topic without groups", TIMEOUT, async || {
        ensure!(site.brokers.partitions(UNREAD).await?[0].log_start > Some(0));
        Ok(())
    })
    .await?;
    catch_up(site).await?;

    for (fault, text) in [
        (Fault::Pause, "pause for 2 s"),
        (Fault::Restart, "restart in order"),
    ] {
        site.step(&format!("leaders {text} under a producer with acks=1"));
        for topic in TOPICS {
            site.inject(fault, topic, Duration::from_secs(2)).await?;
        }
        site.audit().await?;
    }
    Ok(())
}

async fn catch_up(site: &mut Site) -> Result<()> {
    site.audit().await?;
    site.drain(&site.readers(&TOPICS)).await
}

async fn random_step(site: &mut Site, random: &mut StdRng) -> Result<()> {
    let index = random.random_range(0..site.groups.len());
    let (group, topic) = (site.groups[index].name.clone(), site.groups[index].topic);
    let partition = random.random_range(0..site.topics[topic]);
    match random.random_range(0..20) {
        0..4 => {
            let fault = [Fault::Pause, Fault::Kill, Fault::Restart][random.random_range(0..3)];
            let away = Duration::from_millis(random.random_range(FAULT_MS));
            site.step(&format!("a leader of {topic} is away for {away:.1?} ({fault:?})"));
            site.inject(fault, topic, away).await
        }
        4..6 => {
            let days = random.random_range(1..=21);
            site.step(&format!("the clocks advance by {}", plural(days, "day")));
            site.pass(days * DAY).await
        }
        6 => {
            site.step(&format!("{group} stops, and reads only a part of a backlog"));
            site.scale(&[index], 0).await?;
            site.send_backlog(&[(topic, partition)]).await?;
            site.read_a_little(&[index]).await
        }
        7..9 => {
            site.step(&format!("{topic} is deleted and created again"));
            site.recreate(topic, random.random_range(0..40)).await
        }
        9..11 if site.topics[topic] < MAX_PARTITIONS => {
            site.step(&format!("{topic} gets another partition"));
            site.add_partition(topic).await
        }
        11 => {
            let start = random_place(site, topic, partition, random.random()).await?;
            site.step(&format!(
                "{topic} is trimmed to offset {} of partition {partition}",
                start.offset
            ));
            site.trim(topic, start).await
        }
        12 => {
            let to = random_place(site, topic, partition, random.random()).await?;
            site.step(&format!(
                "{group} is reset to offset {} of partition {partition}",
                to.offset
            ));
            site.reset(index, to).await
        }
        13 => replace_group(site, index).await,
        14 => {
            site.step(&format!("a fresh member of {group} reads to the end"));
            site.drain(&[index]).await
        }
        _ => {
            let size = (site.groups[index].size() + random.random_range(1..3)) % 3;
            site.step(&format!("{group} scales to {}", plural(size, "member")));
            site.scale(&[index], size).await
        }
    }
}

/// Returns a place within a partition's log, more often near its end, where records wait.
async fn random_place(site: &Site, topic: &str, partition: u32, draw: f64) -> Result<Place> {
    let log = &site.brokers.partitions(topic).await?[partition as usize];
    let (start, end) = log.log_start.zip(log.high_watermark).context("a log's bounds")?;
    let offset = end - (end.saturating_sub(start) as f64 * draw.powi(3)) as u64;
    Ok(Place { partition, offset })
}

async fn replace_group(site: &mut Site, index: usize) -> Result<()> {
    let number = site.step(&format!("a new group replaces {}", site.groups[index].name));
    site.drain(&[index]).await?;
    site.scale(&[index], 0).await?;
    let old = site.groups.remove(index);
    site.account.lock().close(&old.name);
    site.pass(HOUR).await?;
    let new = site.add_group(format!("{}-{number}", old.library.name()), old.topic, old.library);
    site.begin(&[new]).await?;
    site.scale(&[new], 0).await
}
