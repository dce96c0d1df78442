//! A broker whose metadata is old changes nothing for a caller whose access was taken away.

use std::process::{Child, Stdio};

use anyhow::{Result, ensure};
use rustix::process::Signal;
use tidelog_tests::cluster::{Cluster, READY, http_get};
use tidelog_tests::program::{Program, stderr};
use tidelog_tests::{secure, wait};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Starts commands at broker 3, while the other brokers are down.
fn ask(program: &Program, lines: &[&str]) -> Result<Vec<Child>> {
    let spawn = |line: &&str| {
        let mut command = program.command(&[words(line), words("--timeout 60")].concat())?;
        Ok(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?)
    };
    lines.iter().map(spawn).collect()
}

/// Takes a super user's certificate, a user and a right away while broker 3 is frozen. Broker 3
/// then serves alone, and cannot learn of that until its callers' requests are under way.
async fn changes_nothing(restarts: bool) -> Result<()> {
    let mut cluster = secure::start(3, &[]).await?;
    let certs = secure::certs(&cluster);
    std::fs::rename(certs.join("admin"), certs.join("stolen"))?;
    secure::cert(&cluster, &["--user", "admin"])?;
    let at = |cluster: &mut Cluster, id| Program::at(&cluster.broker(id).client_address());
    let admin = at(&mut cluster, 1).with_env("TIDELOG_CERTS", certs.join("admin"));
    admin.ok(&words("topic create orders -p 1"))?;
    let mut callers = vec![at(&mut cluster, 3).with_env("TIDELOG_CERTS", certs.join("stolen"))];
    for user in ["deleted", "demoted"] {
        admin.ok(&["user", "create", user, "--no-password"])?;
        admin.ok(&["acl", "add", user, "all", "cluster", "topic:*"])?;
        let token = admin.ok(&["token", "create", user])?;
        callers.push(at(&mut cluster, 3).with_env("TIDELOG_TOKEN", token.trim()));
    }
    for caller in &callers {
        wait::until("a login", READY, async || caller.ok(&words("user list"))).await?;
    }

    // The frozen broker's sockets would keep the changes for it, so it is cut off by a restart of
    // the others first.
    cluster.broker(3).signal(Signal::STOP)?;
    for id in [1, 2] {
        cluster.broker(id).kill()?;
        cluster.broker(id).start()?;
    }
    wait::until("broker 3 to be fenced", READY, async || {
        let status = admin.json(&words("cluster status -o json"))?;
        ensure!(status["brokers"][2]["alive"] == false, "{status}");
        Ok(())
    })
    .await?;
    let stolen = certs.join("stolen/tls.crt").display().to_string();
    admin.ok(&["cert", "--revoke", &stolen])?;
    admin.ok(&words("user delete deleted"))?;
    admin.ok(&words("acl remove demoted all cluster topic:*"))?;
    let state = || ["topic list", "user list", "acl list"].map(|line| admin.ok(&words(line)).ok());
    let before = state();
    for id in [1, 2] {
        cluster.broker(id).kill()?;
    }

    if restarts {
        cluster.broker(3).kill()?;
        cluster.broker(3).start()?;
    } else {
        cluster.broker(3).signal(Signal::CONT)?;
    }
    let http = cluster.broker(3).http_address();
    wait::until("broker 3 to listen", READY, async || http_get(&http, "/livez")).await?;
    let changes = [
        "topic delete orders",
        "user create thief",
        "acl add * all topic:*",
    ];
    let mut asked = Vec::new();
    for caller in &callers {
        asked.extend(ask(caller, &changes)?);
    }
    // The stolen certificate still logs in here, which also gives the changes time to arrive.
    callers[0].ok(&words("user list"))?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    for command in asked {
        let output = command.wait_with_output()?;
        ensure!(!output.status.success(), "{}", stderr(&output));
    }
    // A change commits behind every earlier one.
    admin.ok(&words("quota set * --fetch 1GiB"))?;
    ensure!(before.iter().all(Option::is_some));
    assert_eq!(state(), before);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn starting_broker_changes_nothing_for_revoked_callers() -> Result<()> {
    changes_nothing(true).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thawed_broker_changes_nothing_for_revoked_callers() -> Result<()> {
    changes_nothing(false).await
}
