//! Drives the lanes and the rounds of a mirror, and reports to Tidelog.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use parking_lot::Mutex;
use tidelog_client::Admin;
use tidelog_client::admin::v1::alter_mirror_request::Edit;
use tidelog_client::admin::v1::{Mirror, MirrorReport};
use tidelog_toolkit::admin::{AdminExt as _, MirrorExt as _, id_bytes};
use tidelog_types::{ErrorCode, TopicName};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, interval, sleep};

use crate::gaps;
use crate::groups::Groups;
use crate::lane::{self, Shared};
use crate::rounds::Rounds;
use crate::source::Source;
use crate::survey::Survey;
use crate::topics::Selection;

/// Time between the starts of two rounds. A promotion that waits shortens it.
const ROUND: Duration = Duration::from_secs(5);
const WATCHED_ROUND: Duration = Duration::from_secs(2);
/// Time for which it does so. An interrupted promotion leaves its watch behind.
const HURRY: Duration = Duration::from_mins(1);
const TICK: Duration = Duration::from_millis(500);
/// Time after which a failure of the rounds is reported.
const GRACE: Duration = Duration::from_secs(10);
/// The feature level from which coordinators know which offsets are copies.
const FEATURE_LEVEL: u32 = 7;
/// Maximum number of the problems in a report.
const MAX_PROBLEMS: usize = 20;

pub struct RunOptions {
    pub name: String,
    pub selection: Selection,
    /// The most bytes that are read in a second.
    pub rate: Option<u64>,
    /// True to go on where the copy lacks records.
    pub accepts_gaps: bool,
    /// True if records wait for [`Observer::copy_schemas`].
    pub has_schemas: bool,
    /// True to go on without schemas, although an earlier run has copied them.
    pub drops_schemas: bool,
}

/// The program that runs a mirror.
pub trait Observer {
    /// Copies all schemas that the source has now.
    fn copy_schemas(&self) -> impl Future<Output = Result<()>>;

    fn show(&self, report: &MirrorReport, partition_count: usize);
}

/// The state of the rounds that a report shows.
#[derive(Default)]
struct Status {
    has_schemas: bool,
    /// The start of the last stored round.
    stored: Option<Instant>,
    failure: Option<(Instant, String)>,
    topics: BTreeMap<TopicName, String>,
    group_count: usize,
    group_problems: Vec<String>,
    throttled_until: Arc<Mutex<Option<Instant>>>,
    losses: Vec<String>,
    gap_failure: Option<String>,
    watch: (u64, Option<String>),
}

/// Copies until another run takes over, or the future is dropped. Other failures are retried.
pub async fn run(
    admin: Admin,
    mut source: Source,
    options: RunOptions,
    observer: &impl Observer,
) -> Result<Infallible> {
    let level = admin.tools().describe_cluster().await?.feature_level;
    ensure!(
        level >= FEATURE_LEVEL,
        "a mirror needs feature level {FEATURE_LEVEL}, but the cluster is at level {level}; finish its upgrade"
    );
    let (all, _) = admin.tools().list_mirrors(None).await?;
    let had_schemas =
        |old: &Mirror| old.name == options.name && old.topic_count > 0 && old.report().copies_schemas;
    ensure!(
        options.has_schemas || options.drops_schemas || !all.iter().any(had_schemas),
        "mirror {} has copied schemas so far, and new records would lack theirs; give --from-registry again, or \
         --without-registry",
        options.name
    );
    let begin = Edit::Begin(source.metadata(false).await?.cluster_id);
    let shared = Arc::new(Shared {
        mirror: admin.tools().alter_mirror(&options.name, 0, begin).await?,
        admin,
        board: Mutex::default(),
        accepts_gaps: options.accepts_gaps,
        rate: options.rate.map(|rate| (rate.max(1), Mutex::new(Instant::now()))),
        fetched_bytes: AtomicU64::new(0),
    });
    let status = Mutex::new(Status {
        has_schemas: options.has_schemas,
        throttled_until: Arc::clone(&source.throttled_until),
        ..Status::default()
    });
    let mut driver = Driver {
        survey: Survey::new(source, Arc::clone(&shared), options.selection),
        shared: &shared,
        status: &status,
        began: Instant::now(),
        hurried: None,
        rounds: Rounds::default(),
        groups: Groups::default(),
        lanes: BTreeMap::new(),
        tasks: JoinSet::new(),
    };
    tokio::select! {
        result = driver.run(observer) => result,
        result = report(&shared, &status, observer) => result,
    }
}

struct Driver<'a> {
    shared: &'a Arc<Shared>,
    status: &'a Mutex<Status>,
    survey: Survey,
    began: Instant,
    /// The time until which rounds are short for a promotion.
    hurried: Option<Instant>,
    rounds: Rounds,
    groups: Groups,
    lanes: BTreeMap<Arc<str>, AbortHandle>,
    tasks: JoinSet<()>,
}

impl Driver<'_> {
    async fn run(&mut self, observer: &impl Observer) -> Result<Infallible> {
        let (mut last, mut mirror) = (None::<Instant>, self.shared.mirror.clone());
        loop {
            let pause = if !self.is_hurried(&mirror) && self.status.lock().failure.is_none() {
                ROUND
            } else {
                WATCHED_ROUND
            };
            if last.is_none_or(|at| at.elapsed() >= pause) {
                last = Some(Instant::now());
                let result = self.begin_round(&mut mirror, observer).await;
                let mut status = self.status.lock();
                let since = status
                    .failure
                    .as_ref()
                    .map_or_else(Instant::now, |(since, _)| *since);
                status.failure = result
                    .err()
                    .map(|error| (since, format!("rounds stand still: {error:#}")));
                status.topics.clone_from(&self.survey.problems);
                status.losses.clone_from(&self.survey.losses);
            }
            let gaps = gaps::settle(self.shared).await;
            self.status.lock().gap_failure = gaps
                .err()
                .map(|error| format!("a gap cannot be counted: {error:#}"));
            self.store_round().await;
            let unsettled = self.unsettled(&mirror);
            self.status.lock().watch = (mirror.watch().number, unsettled);
            if let Some(Err(error)) = self.tasks.try_join_next()
                && error.is_panic()
            {
                bail!("the mirror has failed: {error}; run it again");
            }
            sleep(TICK).await;
        }
    }

    fn is_hurried(&self, mirror: &Mirror) -> bool {
        !mirror.watch().topic_ids.is_empty() && self.hurried.is_some_and(|until| Instant::now() < until)
    }

    async fn begin_round(&mut self, mirror: &mut Mirror, observer: &impl Observer) -> Result<()> {
        let (all, _) = self.shared.admin.tools().list_mirrors(None).await?;
        let known = mirror.watch().number;
        *mirror = all
            .into_iter()
            .find(|one| one.name == mirror.name)
            .context("Tidelog no longer has this mirror")?;
        if mirror.watch().number != known {
            self.hurried = Some(Instant::now() + HURRY);
            self.rounds.doubt_offsets();
        }
        let (ends, round) = self
            .survey
            .take(mirror, self.began.elapsed(), self.is_hurried(mirror))
            .await?;
        self.start_lanes();
        // Each record below these ends has a schema that the source already had.
        let has_schemas = self.status.lock().has_schemas;
        if has_schemas {
            observer
                .copy_schemas()
                .await
                .context("the schemas cannot be copied")?;
        }
        for (partition, own) in self.shared.board.lock().iter_mut() {
            own.limit = if has_schemas {
                ends.get(partition).copied().unwrap_or(own.limit)
            } else {
                u64::MAX
            };
        }
        self.rounds.add(round?);
        Ok(())
    }

    fn start_lanes(&mut self) {
        let source = &self.survey.source;
        let is_gone =
            |address: &Arc<str>, _: &mut AbortHandle| source.brokers.values().all(|known| known != address);
        self.lanes
            .extract_if(.., is_gone)
            .for_each(|(_, lane)| lane.abort());
        for address in source.brokers.values() {
            let start = || {
                self.tasks.spawn(lane::run(
                    Arc::clone(self.shared),
                    source.sibling(),
                    Arc::clone(address),
                ))
            };
            self.lanes.entry(Arc::clone(address)).or_insert_with(start);
        }
    }

    async fn store_round(&mut self) {
        let reached = {
            let board = self.shared.board.lock();
            self.rounds
                .drop_stale(|partition| board.get(partition).map(|own| own.topic_id));
            self.rounds
                .take_reached(|partition, end| board.get(partition).is_none_or(|own| own.has_reached(end)))
        };
        let Some(round) = reached else { return };
        self.groups
            .store(&self.shared.admin, &mut self.rounds, &round)
            .await;
        for (group, own) in &round.groups {
            if own.is_empty() && !self.groups.failures.contains_key(group) {
                self.survey.forget(group);
            }
        }
        let mut status = self.status.lock();
        // A trim must not overtake a group whose offsets are old.
        if self.groups.failures.is_empty() {
            let minute = |time: Duration| time.as_secs() / 60;
            let repeats = self.rounds.stored.map(minute) != Some(minute(round.began));
            for (partition, own) in self.shared.board.lock().iter_mut() {
                own.trim_to(round.starts.get(partition).copied().unwrap_or(0), repeats);
            }
            (self.rounds.stored, status.stored) = (Some(round.began), Some(self.began + round.began));
            status.group_count = self.groups.copied_count;
        }
        status.group_problems = self.groups.problems().take(MAX_PROBLEMS).collect();
    }

    /// Returns the reason why the watched topics cannot be promoted yet.
    fn unsettled(&self, mirror: &Mirror) -> Option<String> {
        let (board, status) = (self.shared.board.lock(), self.status.lock());
        let mut watched = board
            .iter()
            .filter(|(_, own)| mirror.watch().topic_ids.contains(&id_bytes(own.topic_id)));
        if let Some((_, failure)) = &status.failure {
            return Some(failure.clone());
        }
        let troubled = watched
            .clone()
            .find_map(|(partition, _)| status.topics.get_key_value(&partition.topic));
        if let Some((topic, problem)) = troubled {
            return Some(format!("topic {topic}: {problem}"));
        }
        if let Some((partition, problem)) = watched
            .clone()
            .find_map(|(partition, own)| Some((partition, own.problem(Instant::now())?)))
        {
            return Some(format!("{partition}: {problem}"));
        }
        if !self.rounds.stands_still(mirror.watch().number) || watched.any(|(_, own)| own.copied > own.end) {
            return Some(
                "the topics have not stood still at the source for three rounds; stop their producers"
                    .to_owned(),
            );
        }
        if self.rounds.is_settled(mirror.watch().number) {
            return None;
        }
        let laggard = self
            .rounds
            .laggard(|partition, end| board.get(partition).is_none_or(|own| own.has_reached(end)));
        Some(laggard.map_or_else(
            || "the groups' offsets are not stored yet".to_owned(),
            |partition| format!("{partition} is behind, or has an open transaction"),
        ))
    }
}

/// Reports apart from the rounds, because a source that hangs can hold those up.
async fn report(shared: &Shared, status: &Mutex<Status>, observer: &impl Observer) -> Result<Infallible> {
    let (mut ticks, mut last) = (interval(TICK), (Instant::now(), MirrorReport::default(), 0));
    loop {
        ticks.tick().await;
        let (mut report, count) = describe(shared, &status.lock());
        let (seconds, old) = (last.0.elapsed().as_secs_f64(), &last.1);
        let is_news = (report.watch_number, &report.unsettled, count)
            != (old.watch_number, &old.unsettled, last.2)
            || report.round_age_ms.is_some() != old.round_age_ms.is_some();
        if !is_news && seconds < ROUND.as_secs_f64() {
            continue;
        }
        report.gain = (old.lag.saturating_sub(report.lag) as f64 / seconds) as u64;
        report.bytes_per_second = (shared.fetched_bytes.swap(0, Ordering::Relaxed) as f64 / seconds) as u64;
        let (Mirror { name, epoch, .. }, change) = (&shared.mirror, Edit::Report(report.clone()));
        last = (Instant::now(), report.clone(), count);
        match shared.admin.tools().alter_mirror(name, *epoch, change).await {
            Err(error) if error.code() == Some(ErrorCode::ProducerFenced) => return Err(error.into()),
            Err(error) => report
                .problems
                .insert(0, format!("Tidelog does not take the report: {error}")),
            Ok(_) => {}
        }
        observer.show(&report, count);
    }
}

fn describe(shared: &Shared, status: &Status) -> (MirrorReport, usize) {
    let (board, mut report, mut topics) = (
        shared.board.lock(),
        MirrorReport::default(),
        status.topics.clone(),
    );
    for (partition, own) in board.iter() {
        report.lag += own.lag();
        if let Some(problem) = own.problem(Instant::now()) {
            topics
                .entry(partition.topic.clone())
                .or_insert_with(|| format!("partition {}: {problem}", partition.partition));
        }
    }
    let is_throttled = status
        .throttled_until
        .lock()
        .is_some_and(|until| until.elapsed() < GRACE);
    let failure = status
        .failure
        .iter()
        .filter(|(since, _)| since.elapsed() >= GRACE)
        .map(|(_, text)| text.clone());
    report.problems = failure
        .chain(status.gap_failure.clone())
        .chain(
            topics
                .iter()
                .map(|(topic, problem)| format!("topic {topic}: {problem}")),
        )
        .chain(status.group_problems.iter().cloned())
        .chain(status.losses.iter().cloned())
        .chain(
            is_throttled
                .then(|| "the source's quota slows the copy down; raise it to copy faster".to_owned()),
        )
        .take(MAX_PROBLEMS)
        .collect();
    report.copies_schemas = status.has_schemas;
    report.group_count = status.group_count as u32;
    report.round_age_ms = status.stored.map(|at| at.elapsed().as_millis() as u64);
    (report.watch_number, report.unsettled) = status.watch.clone();
    (report, board.len())
}
