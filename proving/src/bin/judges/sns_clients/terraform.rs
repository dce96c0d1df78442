//! Terraform applies the order service, changes it, and destroys it. In between, boto3 runs it.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tidelog_client::Admin;
use tidelog_tests::kafka::sources;
use tidelog_tests::program::stderr;
use tidelog_toolkit::admin::{AdminExt as _, ExchangesExt as _};
use tokio::process::Command;
use tokio::time::timeout;

use super::orders::{self, Shipment};
use super::{Cloud, programs, with_python};

const VERSION: &str = "1.15.5";
const PROVIDER_VERSION: &str = "6.46.0";
/// Time allowed for each command. The provider waits about half a minute after a queue's change.
const TIMEOUT: Duration = Duration::from_mins(10);
/// The rights of a program that creates, changes and deletes the service.
const RULES: [(&str, &str); 3] = [
    ("create,read,alter-configs,delete", "topic:order-placed*"),
    ("create,read,write,delete", "topic:shop-*"),
    ("alter-configs,delete", "group:shop-*"),
];
/// The rights of a program that only publishes and receives.
const RULES_OF_SHOP: [(&str, &str); 3] = [
    ("write", "topic:order-placed*"),
    ("read", "topic:shop-*"),
    ("read", "group:shop-*"),
];
/// Each release, with the end of the output of its `apply`.
const RELEASES: [(u32, &str); 2] = [
    (1, "24 added, 0 changed, 0 destroyed"),
    (2, "0 added, 24 changed, 0 destroyed"),
];

/// A command without arguments, from which each run takes its folder and its variables.
struct Terraform(Command);

pub(super) async fn run(folder: &Path, cloud: &Cloud) -> Result<String> {
    let (prefix, began) = (install(folder).await?, Instant::now());
    let terraform = Terraform::new(&prefix, cloud)?;
    let plugins = format!("-plugin-dir={}", prefix.join("plugins").display());
    terraform.run(&["init", &plugins]).await?;
    for (release, counts) in RELEASES {
        let release = format!("-var=release={release}");
        let printed = terraform
            .run(&["apply", "-auto-approve", "-parallelism=20", &release])
            .await?;
        ensure!(printed.contains(counts), "expected {counts}: {printed}");
        terraform.run(&["plan", "-detailed-exitcode", &release]).await?;
    }
    let mut program = with_python("with_boto3.py")?;
    cloud.admit(program.arg("--existing"), "shop", &RULES_OF_SHOP)?;
    let summary = orders::run(program, &cloud.admin, Shipment::Filters).await?;
    let made = names(&cloud.admin).await?;
    ensure!(
        made.len() == 18,
        "expected 8 queues, 8 logs and 2 topics: {made:?}"
    );
    terraform
        .run(&["destroy", "-auto-approve", "-parallelism=20", "-var=release=2"])
        .await?;
    let left = names(&cloud.admin).await?;
    ensure!(left.is_empty(), "destroy has left {left:?}");
    Ok(format!(
        "24 resources applied, changed and destroyed in {} s; boto3: {summary}",
        began.elapsed().as_secs()
    ))
}

/// Returns the prefix of conda-forge's Terraform and provider.
async fn install(folder: &Path) -> Result<PathBuf> {
    let folder = std::path::absolute(folder.join(format!("terraform-{VERSION}-{PROVIDER_VERSION}")))?;
    std::fs::create_dir_all(&folder)?;
    let line = format!(
        "test -f installed || {{ rm -rf conda \
         && micromamba create --yes --quiet --override-channels --channel conda-forge \
         --prefix \"$PWD/conda\" terraform=={VERSION} terraform-provider-aws=={PROVIDER_VERSION} \
         && touch installed; }}"
    );
    let installed = sources::shell(&folder, &line).await;
    installed.context("Terraform could not be installed with micromamba")?;
    Ok(folder.join("conda"))
}

/// Returns the names of the service's queues, of their logs, and of its SNS topics.
async fn names(admin: &Admin) -> Result<Vec<String>> {
    let mut all = admin.tools().list_queue_names(None).await?;
    all.extend(
        admin
            .list_topics(false)
            .await?
            .topics
            .into_iter()
            .map(|it| it.name),
    );
    all.extend(
        admin
            .exchanges("/")
            .tools()
            .list_exchanges()
            .await?
            .into_iter()
            .map(|it| it.exchange().name.clone()),
    );
    all.retain(|name| name.starts_with("shop-") || name.starts_with("order-placed"));
    Ok(all)
}

impl Terraform {
    fn new(prefix: &Path, cloud: &Cloud) -> Result<Self> {
        let folder = cloud.cluster.folder().join("terraform");
        std::fs::create_dir(&folder)?;
        std::fs::copy(programs().join("terraform/orders.tf"), folder.join("orders.tf"))?;
        let mut command = Command::new(prefix.join("bin/terraform"));
        cloud.admit(&mut command, "terraform", &RULES)?;
        command
            .current_dir(&folder)
            .env("HOME", &folder)
            .env("CHECKPOINT_DISABLE", "1")
            .env("TF_CLI_ARGS", "-no-color -input=false")
            .env("TF_VAR_endpoint", cloud.endpoint());
        Ok(Self(command))
    }

    /// Runs a command without the user's variables. It must succeed. Returns its output.
    async fn run(&self, words: &[&str]) -> Result<String> {
        let model = self.0.as_std();
        let mut command = Command::new(model.get_program());
        command
            .args(words)
            .current_dir(model.get_current_dir().context("no folder")?)
            .env_clear()
            .envs(model.get_envs().filter_map(|(name, value)| Some((name, value?))))
            .stdin(Stdio::null())
            .kill_on_drop(true);
        let output = timeout(TIMEOUT, command.output()).await;
        let output = output.with_context(|| format!("waiting for terraform {}", words[0]))??;
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        ensure!(
            output.status.success(),
            "terraform {} ended with {}: {printed}{}",
            words.join(" "),
            output.status,
            stderr(&output)
        );
        Ok(printed)
    }
}
