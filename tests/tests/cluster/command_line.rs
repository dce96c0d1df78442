//! Tests the command line against three brokers: the spellings that scripts depend on, the output
//! streams, and the exit codes.

mod guesses;
mod listeners;

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal};
use tidelog_tests::cluster::binary;
use tidelog_tests::ports;
use tidelog_tests::program::{Program, stderr};
use tidelog_tests::streams;

#[test]
fn dev_runs_cluster_in_one_process_keeping_data() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let ports = ports::reserve_together(&[0, 1, 2, 3, 4, 100, 101, 102, 103, 104, 200, 201, 202, 203, 204])?;
    let port = ports[0].get().to_string();
    // If one broker cannot start, the started ones must be closed first. Otherwise a database that
    // closes on its own thread would abort the process.
    let blocked = folder.path().join("broker-2");
    std::fs::write(&blocked, "not a folder")?;
    let output = Command::new(binary()?)
        .args(["dev", "--brokers", "3", "--port", &port, "--data-dir"])
        .arg(folder.path())
        .stdin(Stdio::null())
        .output()?;
    tidelog_tests::program::refused(&output, 1, &["broker 2", "broker-2"])?;
    std::fs::remove_file(&blocked)?;
    for expected in [1, 2] {
        let log = folder.path().join("log");
        let mut dev = Command::new(binary()?)
            .args(["dev", "--brokers", "3", "--port", &port, "--data-dir"])
            .arg(folder.path())
            .stdout(Stdio::piped())
            .stderr(File::create(&log)?)
            .spawn()?;
        let mut bootstrap = String::new();
        BufReader::new(dev.stdout.take().context("no output")?).read_line(&mut bootstrap)?;
        ensure!(
            bootstrap.trim().split(',').count() == 3,
            "dev printed {bootstrap:?}"
        );
        let program = Program::at(bootstrap.trim());
        program.ok(&["topic", "create", "orders", "--if-not-exists"])?;
        let sent = program.run_with_input(&["produce", "orders", "-k", "k"], "placed\n")?;
        ensure!(sent.status.success(), "{}", stderr(&sent));
        let read = program.ok(&["consume", "orders", "--from", "beginning", "--until-end"])?;
        assert_eq!(read.lines().count(), expected);

        let pid = Pid::from_raw(i32::try_from(dev.id())?).context("a process id above 0")?;
        rustix::process::kill_process(pid, Signal::TERM)?;
        ensure!(dev.wait()?.success(), "dev did not end in order");
        let said = std::fs::read_to_string(&log)?;
        let (_, since) = said.split_once("to stop").context("no word of how to stop it")?;
        // On a busy machine, brokers rightly warn of each other's delays.
        let is_delay =
            |line: &str| line.contains("the request timed out after") || line.contains("is marked as sick");
        let warns = since.lines().any(|line| line.contains("WARN") && !is_delay(line));
        ensure!(!warns && !since.contains("ERROR"), "{said}");
    }
    dev_survives_unwritable_stderr(folder.path(), &port)
}

fn dev_survives_unwritable_stderr(folder: &Path, port: &str) -> Result<()> {
    let (_unread, full) = streams::full_pipe()?;
    for (what, stderr) in [
        ("closed", streams::closed_pipe()?),
        ("full", full.into()),
        ("on a full disk", streams::full_disk()?),
    ] {
        let mut dev = Command::new(binary()?)
            .args([
                "dev",
                "--brokers",
                "1",
                "--port",
                port,
                "--log",
                "trace",
                "--data-dir",
            ])
            .arg(folder.join("alone"))
            .stdout(Stdio::piped())
            .stderr(stderr)
            .spawn()?;
        let mut bootstrap = String::new();
        BufReader::new(dev.stdout.take().context("no output")?).read_line(&mut bootstrap)?;
        let program = Program::at(bootstrap.trim());
        let created = program.run(&["topic", "create", "orders", "--if-not-exists"]);
        let sent = program.run_with_input(&["produce", "orders"], &"placed\n".repeat(500));
        let pid = Pid::from_raw(i32::try_from(dev.id())?).context("a process id above 0")?;
        rustix::process::kill_process(pid, Signal::TERM)?;
        let ended = dev.wait()?;
        ensure!(created?.status.success() && sent?.status.success(), "{what}");
        ensure!(ended.success(), "{what}: dev ended with {ended}");
    }
    Ok(())
}

#[test]
fn unreachable_cluster_exits_3_and_names_address() -> Result<()> {
    let program = Program::at("127.0.0.1:1");
    let began = std::time::Instant::now();
    let output = program.run(&["topic", "list", "--timeout", "1"])?;
    tidelog_tests::program::refused(&output, 3, &["127.0.0.1:1", "--bootstrap"])?;
    ensure!(began.elapsed() < Duration::from_secs(20), "it did not give up");
    Ok(())
}
