//! Installs RabbitMQ, NATS and the load programs in the scratch folder.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use tidelog_tests::checkout;
use tidelog_tests::kafka::sources;
use tokio::sync::OnceCell;

const RABBITMQ_VERSION: &str = "4.2.5";
const NATS_VERSION: &str = "2.15.4";

/// Returns the prefix of conda-forge's RabbitMQ and Erlang. Debian's package is older, and starts a
/// service.
pub async fn rabbitmq() -> Result<PathBuf> {
    let line = format!(
        "micromamba create --yes --quiet --override-channels --channel conda-forge \
         --prefix \"$PWD/conda\" rabbitmq-server=={RABBITMQ_VERSION}"
    );
    let folder = install(&format!("rabbitmq-{RABBITMQ_VERSION}"), &line).await;
    let advice = "RabbitMQ could not be installed with micromamba; --systems or --at can leave it out";
    Ok(folder.context(advice)?.join("conda"))
}

/// Returns the script `rabbitmqadmin`, which comes with RabbitMQ's management plugin.
pub async fn rabbitmqadmin() -> Result<PathBuf> {
    let plugin = format!("lib/rabbitmq/plugins/rabbitmq_management-{RABBITMQ_VERSION}");
    Ok(rabbitmq().await?.join(plugin).join("priv/www/cli/rabbitmqadmin"))
}

/// Returns `nats-server`, built from its makers' Go module.
pub async fn nats() -> Result<PathBuf> {
    let line = format!("GOBIN=\"$PWD\" go install github.com/nats-io/nats-server/v2@v{NATS_VERSION}");
    let folder = install(&format!("nats-{NATS_VERSION}"), &line).await;
    let advice = "NATS could not be built with Go; --systems can leave it out";
    Ok(folder.context(advice)?.join("nats-server"))
}

/// Returns the load program for queues, which is built once in each run.
pub async fn queues_load() -> Result<&'static Path> {
    static PROGRAM: OnceCell<PathBuf> = OnceCell::const_new();
    Ok(PROGRAM.get_or_try_init(|| build_load("queues")).await?)
}

/// Like [`queues_load`], for logs.
pub async fn peers_load() -> Result<&'static Path> {
    static PROGRAM: OnceCell<PathBuf> = OnceCell::const_new();
    Ok(PROGRAM.get_or_try_init(|| build_load("peers")).await?)
}

/// Builds in a copy of the module, because Go adds the indirect dependencies to the module's files.
pub async fn build_load(module: &str) -> Result<PathBuf> {
    let folder = empty_folder(&format!("{module}-load"))?;
    for file in std::fs::read_dir(checkout::path("tests/clients").join(module))? {
        let file = file?;
        std::fs::copy(file.path(), folder.join(file.file_name()))?;
    }
    eprintln!("building the load program");
    sources::shell(&folder, "go build -mod=mod -o load").await?;
    Ok(folder.join("load"))
}

/// Runs a shell command in an empty folder, unless it has succeeded there. Returns the folder.
async fn install(name: &str, line: &str) -> Result<PathBuf> {
    let folder = std::path::absolute(sources::folder()?.join(name))?;
    let stamp = folder.join("installed");
    if !stamp.exists() {
        eprintln!("installing {name}");
        sources::shell(&empty_folder(name)?, line).await?;
        std::fs::write(stamp, "")?;
    }
    Ok(folder)
}

fn empty_folder(name: &str) -> Result<PathBuf> {
    let folder = sources::folder()?.join(name);
    if folder.exists() {
        std::fs::remove_dir_all(&folder)?;
    }
    std::fs::create_dir(&folder)?;
    Ok(folder)
}
