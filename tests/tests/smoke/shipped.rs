//! Checks how the program was built, and a script that ships with it.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use tidelog_tests::cluster::{Cluster, READY, binary};
use tidelog_tests::program::{Program, stderr};
use tidelog_tests::wait;

/// Searches with grep, because unoptimised code takes most of a minute for so many bytes.
fn holds(program: &Path, text: &str) -> Result<bool> {
    let status = Command::new("grep").args(["-qF", text]).arg(program).status()?;
    ensure!(matches!(status.code(), Some(0 | 1)), "grep ended with {status}");
    Ok(status.success())
}

/// Mutants (rules that tests break on purpose) and crash points are compiled only if their features
/// are enabled. Cargo unifies features within a build, so this test inspects the binary and not the
/// manifests.
#[test]
fn shipped_binary_has_no_mutants_or_crash_points() -> Result<()> {
    let program = binary()?;
    ensure!(
        holds(&program, "NOT_ENOUGH_REPLICAS_AFTER_APPEND")?,
        "a name that must be there is not found: this test looks wrongly"
    );
    ensure!(
        !holds(&program, "mutant:")?,
        "the program was built with the feature `mutants`"
    );
    ensure!(
        !holds(&program, "failpoint hooks do not panic")?,
        "the program was built with the feature `failpoints`"
    );
    Ok(())
}

#[tokio::test]
async fn unoptimised_broker_and_benchmark_warn_of_their_speed() -> Result<()> {
    const WARNING: &str = "this program is unoptimised";
    let cluster = Cluster::start(1).await?;
    let errors = stderr(&Program::of(&cluster).run(&["bench", "produce", "-n", "1"])?);
    ensure!(errors.contains(WARNING), "{errors}");
    wait::until("the broker's warning", READY, async || {
        let log = serde_json::to_string(&cluster.brokers()[0].log_lines()?)?;
        ensure!(log.contains(WARNING), "{log}");
        Ok(())
    })
    .await
}

#[tokio::test]
async fn chart_refuses_an_upgrade_while_a_broker_is_down() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    Program::of(&cluster).ok(&["topic", "create", "orders"])?;
    let script = include_str!("../../../deploy/helm/tidelog/scripts/check-in-sync.sh");
    let mut hook = Command::new("sh");
    hook.args(["-c", &format!("tidelog() {{ \"$0\" \"$@\"; }}\n{script}")])
        .arg(binary()?)
        .env("TIDELOG_BOOTSTRAP", cluster.bootstrap().join(","));
    let mut until_status = async |code| {
        wait::until("the hook's verdict", READY, async || {
            let output = hook.output()?;
            ensure!(output.status.code() == Some(code), "{output:?}");
            Ok(())
        })
        .await
    };
    until_status(0).await?;
    cluster.broker(3).stop().await?;
    until_status(1).await
}
