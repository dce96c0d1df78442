//! Our Java programs run against Tidelog and against Kafka, and their outcomes are compared.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tidelog_proving::suites::brokers;
use tidelog_proving::suites::list::{self, ListedTest};
use tidelog_tests::kafka;
use tidelog_tests::kafka::java::ClassPath;
use tokio::time::timeout;

use crate::jvm;

const LIST: &str = "judges/java.txt";
const RECORDED: &str = "judges/java-on-kafka.txt";
/// Timeout for running all programs against one cluster.
const TIMEOUT: Duration = Duration::from_mins(20);

/// The value of each outcome, by its name.
type Outcomes = BTreeMap<String, String>;

/// The compiled programs, and the folder for their output.
struct Programs<'a> {
    class_path: ClassPath,
    folder: &'a Path,
}

pub(crate) async fn judge(folder: &Path, only: &[String]) -> Result<()> {
    let list = jvm::read(LIST)?;
    let listed = list::read(&list, only)?;
    let programs = Programs {
        class_path: jvm::class_path()?,
        folder,
    };
    let (alone, compared): (Vec<_>, Vec<_>) = listed.iter().cloned().partition(|one| one.mode == "alone");
    let (mut ours, mut kafkas) = (Outcomes::new(), Outcomes::new());
    if !compared.is_empty() {
        (kafkas, ours) = tokio::try_join!(programs.on_kafka(&compared), programs.on_tidelog(3, &compared))?;
    }
    if !alone.is_empty() {
        ours.extend(programs.on_tidelog(1, &alone).await?);
    }
    if let Some(name) = ours.keys().find(|name| !list.contains(&format!("\n{name} "))) {
        bail!("the list of java lacks {name}");
    }
    for (name, recorded) in outcomes(&jvm::read(RECORDED)?) {
        if let Some(value) = kafkas.get(&name) {
            ensure!(*value == recorded, "{RECORDED} is out of date: {name} {value}");
        }
    }
    compare(&listed, &ours, &kafkas, folder)
}

/// Compares with Kafka's recorded outcomes, which saves downloading and running its broker.
pub(crate) async fn judge_by_record(folder: &Path, only: &[String]) -> Result<()> {
    let list = jvm::read(LIST)?;
    let listed = list::read(&list, only)?;
    let programs = Programs {
        class_path: jvm::clients_class_path()?,
        folder,
    };
    let ours = programs.on_tidelog(3, &listed).await?;
    compare(&listed, &ours, &outcomes(&jvm::read(RECORDED)?), folder)
}

fn compare(listed: &[ListedTest<'_>], ours: &Outcomes, kafkas: &Outcomes, folder: &Path) -> Result<()> {
    let mut failed = 0;
    for one in listed {
        match (ours.get(one.test), kafkas.get(one.test)) {
            (Some(_), _) if one.mode == "alone" => {}
            (Some(ours), Some(kafkas)) if ours == kafkas => {}
            (ours, kafkas) => {
                let [ours, kafkas] = [ours, kafkas].map(|value| value.map_or("no outcome", String::as_str));
                println!("{}\n  Tidelog: {ours:.400}\n  Kafka:   {kafkas:.400}", one.test);
                failed += 1;
            }
        }
    }
    let count = listed.len();
    ensure!(
        failed == 0,
        "{failed} of {count} tests of java failed, see {}/java-*",
        folder.display()
    );
    println!("java: all {count} tests passed");
    Ok(())
}

impl Programs<'_> {
    async fn on_kafka(&self, listed: &[ListedTest<'_>]) -> Result<Outcomes> {
        let kafka = jvm::kafka(&[]).await?;
        self.run(&kafka.bootstrap(), listed, &self.folder.join("java-kafka"))
            .await
    }

    async fn on_tidelog(&self, brokers: u32, listed: &[ListedTest<'_>]) -> Result<Outcomes> {
        let cluster = brokers::serve_for_java(brokers).await?;
        let files = self.folder.join(format!("java-tidelog-{brokers}"));
        self.run(&kafka::addresses(&cluster)?, listed, &files).await
    }

    /// Runs the programs of these tests. Their outcomes are kept in `files`.out, and their log in
    /// `files`.log.
    async fn run(&self, servers: &str, listed: &[ListedTest<'_>], files: &Path) -> Result<Outcomes> {
        let programs: BTreeSet<_> = listed
            .iter()
            .filter_map(|one| one.test.split('/').next())
            .collect();
        let (out, log) = (files.with_extension("out"), files.with_extension("log"));
        let folder = tempfile::tempdir()?;
        let mut java = jvm::java(&self.class_path, folder.path());
        java.args(["Program", servers]).args(programs);
        java.stdout(File::create(&out)?).stderr(File::create(&log)?);
        let ended = timeout(TIMEOUT, java.status()).await;
        let status = ended.with_context(|| format!("a program hangs, see {}", log.display()))??;
        ensure!(status.success(), "{status}, see {}", log.display());
        Ok(outcomes(&std::fs::read_to_string(out)?))
    }
}

fn outcomes(printed: &str) -> Outcomes {
    let lines = printed.lines().filter(|line| !line.starts_with('#'));
    lines
        .filter_map(|line| line.split_once(' '))
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}
