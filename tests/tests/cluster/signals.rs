//! Signals to running commands. The first signal ends a command gracefully within five seconds, and
//! the command reports its unfinished work.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::program::Program;
use tidelog_tests::streams::full_pipe;
use tidelog_tests::wait;

/// Time allowed for a command to exit after the first signal, with some slack for a busy machine.
const GRACE: Duration = Duration::from_secs(8);
const TIMEOUT: Duration = Duration::from_secs(30);

/// A command that is killed when it is dropped.
struct RunningCommand(Child);

impl Drop for RunningCommand {
    fn drop(&mut self) {
        // Errors are ignored: normally the process has already exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl RunningCommand {
    fn start(mut command: Command) -> Result<Self> {
        Ok(Self(command.stderr(Stdio::piped()).spawn()?))
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        let pid = Pid::from_raw(i32::try_from(self.0.id())?).context("a process id above 0")?;
        Ok(rustix::process::kill_process(pid, signal)?)
    }

    /// Sends a signal, and returns the command's exit status and output. It must end within
    /// [`GRACE`].
    async fn ends_after(&mut self, signal: Signal) -> Result<(ExitStatus, String)> {
        let began = Instant::now();
        self.signal(signal)?;
        let child = &mut self.0;
        let status = wait::until("a command's end", TIMEOUT, async || {
            child.try_wait()?.context("the process is still there")
        })
        .await?;
        ensure!(began.elapsed() < GRACE, "it took {:?}", began.elapsed());
        let mut errors = String::new();
        self.0
            .stderr
            .take()
            .context("no standard error")?
            .read_to_string(&mut errors)?;
        Ok((status, errors))
    }

    /// Sends a signal, and checks that the command exits as interrupted and prints these words.
    async fn is_interrupted(&mut self, signal: Signal, words: &[&str]) -> Result<()> {
        let (status, errors) = self.ends_after(signal).await?;
        ensure!(status.code() == Some(130), "it ended with {status}: {errors}");
        for word in words {
            ensure!(errors.contains(word), "it does not say {word:?}: {errors}");
        }
        Ok(())
    }
}

async fn committed(program: &Program, group: &str, at_least: u64) -> Result<()> {
    wait::until("a group's commit", TIMEOUT, async || {
        let described = program.json(&["group", "describe", group, "-o", "json"])?;
        let offsets = described["offsets"].as_array().context("no offsets")?;
        let sum: u64 = offsets
            .iter()
            .filter_map(|offset| offset["committed"].as_u64())
            .sum();
        ensure!(sum >= at_least, "{described}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_produce_reports_unacknowledged_records() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let program = Program::of(&cluster);
    program.ok(&["topic", "create", "t", "-p", "1"])?;
    for signal in [Signal::INT, Signal::TERM] {
        let mut command = program.command(&["produce", "t", "-o", "json"])?;
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut running = RunningCommand::start(command)?;
        let mut input = running.0.stdin.take().context("no input")?;
        let mut acknowledged = BufReader::new(running.0.stdout.take().context("no output")?).lines();
        input.write_all(b"one\ntwo\n")?;
        for _ in 0..2 {
            acknowledged.next().context("no acknowledgement")??;
        }
        cluster.broker(1).kill()?;
        // A line is read only after the earlier lines were passed to the producer. So these three
        // are enqueued once the fourth has left the pipe.
        for lines in ["three\nfour\nfive\n", "six\n"] {
            input.write_all(lines.as_bytes())?;
            wait::until("the input to be read", TIMEOUT, async || {
                let left = rustix::io::ioctl_fionread(&input)?;
                ensure!(left == 0, "{left} bytes are left in the pipe");
                Ok(())
            })
            .await?;
        }
        let (status, errors) = running.ends_after(signal).await?;
        assert_eq!(status.code(), Some(130), "{errors}");
        ensure!(errors.contains("2 records acknowledged"), "{errors}");
        // It is a matter of timing which records were in flight when the broker died.
        let left = errors.lines().find(|line| line.contains("interrupted"));
        let left = left.context("it does not say what is left")?;
        let counts = left
            .split_whitespace()
            .filter_map(|word| word.parse::<u64>().ok());
        let sum: u64 = counts.sum();
        ensure!((3..=4).contains(&sum), "{left}");
        cluster.start_all()?;
        cluster.wait_ready(TIMEOUT).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn produce_waiting_for_input_exits_at_once() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let program = Program::of(&cluster);
    program.ok(&["topic", "create", "t", "-p", "1"])?;
    let mut command = program.command(&["produce", "t", "-o", "json"])?;
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut running = RunningCommand::start(command)?;
    let mut input = running.0.stdin.take().context("no input")?;
    input.write_all(b"one\n")?;
    let mut first = String::new();
    BufReader::new(running.0.stdout.take().context("no output")?).read_line(&mut first)?;
    running
        .is_interrupted(
            Signal::INT,
            &[
                "1 record acknowledged",
                "no record is waiting for an acknowledgement",
            ],
        )
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocked_consume_leaves_group_without_committing_unwritten() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let program = Program::of(&cluster);
    program.ok(&["topic", "create", "t", "-p", "1"])?;
    let sent = program.run_with_input(&["produce", "t"], "one\ntwo\nthree\n")?;
    ensure!(sent.status.success());
    for (words, fragment) in [
        (
            &["consume", "t", "--from", "beginning"][..],
            "3 fetched records may not have been written",
        ),
        (
            &["consume", "t", "-g", "g", "--from", "beginning"],
            "1 fetched record may not have been written to standard output; their offsets were not",
        ),
    ] {
        let (mut unread, full) = full_pipe()?;
        let mut command = program.command(words)?;
        command.stdout(full);
        let mut running = RunningCommand::start(command)?;
        // The command prints nothing, so only its effect on the group, or its blocked write, shows
        // that it is running.
        let group = words.contains(&"-g");
        wait::until("the consumer to be at work", TIMEOUT, async || {
            if group {
                let described = program.json(&["group", "describe", "g", "-o", "json"])?;
                ensure!(
                    described["members"]
                        .as_array()
                        .is_some_and(|members| !members.is_empty())
                );
            }
            ensure!(is_writing(running.0.id())?, "it does not write yet");
            Ok(())
        })
        .await?;
        running.is_interrupted(Signal::TERM, &[fragment]).await?;
        let mut written = Vec::new();
        unread.read_to_end(&mut written)?;
    }
    // The member left gracefully, so the next one gets everything without waiting for a session to
    // expire.
    let next = program.ok(&["consume", "t", "-g", "g", "--from", "beginning", "-n", "3"])?;
    assert_eq!(next, "one\ntwo\nthree\n");
    Ok(())
}

/// Returns true if a thread of the process is blocked in a write to a pipe.
fn is_writing(pid: u32) -> Result<bool> {
    for task in std::fs::read_dir(format!("/proc/{pid}/task"))? {
        let waits = std::fs::read_to_string(task?.path().join("wchan")).unwrap_or_default();
        if waits.contains("pipe") && waits.contains("write") {
            return Ok(true);
        }
    }
    Ok(false)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consume_silently_commits_written_records() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let program = Program::of(&cluster);
    program.ok(&["topic", "create", "t", "-p", "1"])?;
    let sent = program.run_with_input(&["produce", "t"], "one\ntwo\n")?;
    ensure!(sent.status.success());
    let mut command = program.command(&["consume", "t", "-g", "g", "--from", "beginning"])?;
    command.stdout(Stdio::piped());
    let mut running = RunningCommand::start(command)?;
    let mut lines = BufReader::new(running.0.stdout.take().context("no output")?).lines();
    for expected in ["one", "two"] {
        assert_eq!(lines.next().context("no line")??, expected);
    }
    let (status, errors) = running.ends_after(Signal::INT).await?;
    assert_eq!((status.code(), errors.as_str()), (Some(130), ""));
    committed(&program, "g", 2).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_bench_prints_results_and_deletes_topic() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let program = Program::of(&cluster);
    for words in [
        &["bench", "produce", "load", "--seconds", "600"][..],
        &["bench", "latency", "load", "--seconds", "600"],
    ] {
        let mut command = program.command(words)?;
        command.stdout(Stdio::piped());
        let mut running = RunningCommand::start(command)?;
        wait::until("records", TIMEOUT, async || {
            let described = program.json(&["topic", "describe", "load", "-o", "json"])?;
            let partitions = described["partitions"].as_array().context("no partitions")?;
            ensure!(
                partitions
                    .iter()
                    .any(|partition| partition["hw"].as_u64() > Some(0))
            );
            Ok(())
        })
        .await?;
        running
            .is_interrupted(Signal::INT, &["topic load", "deleted", "interrupted"])
            .await?;
        let mut figures = String::new();
        running
            .0
            .stdout
            .take()
            .context("no output")?
            .read_to_string(&mut figures)?;
        ensure!(figures.contains("records/s"), "{figures}");
        let gone = program.run(&["topic", "describe", "load"])?;
        assert_eq!(gone.status.code(), Some(4));
    }
    Ok(())
}

/// Wraps `command` so that SIGHUP has its default action. Under `nohup` it would otherwise inherit
/// an ignored SIGHUP.
fn heeding_hangups(command: &Command) -> Command {
    let mut heeding = Command::new("env");
    heeding
        .arg("--default-signal=HUP")
        .arg(command.get_program())
        .args(command.get_args())
        .envs(
            command
                .get_envs()
                .filter_map(|(name, value)| Some((name, value?))),
        )
        .stdin(Stdio::null());
    heeding
}

/// Starts a new member of the group. Returns its process, its remaining output, and its first line.
async fn member(program: &Program) -> Result<(RunningCommand, impl Read, String)> {
    let consume = program.command(&["consume", "t", "-g", "g", "--from", "beginning"])?;
    let mut command = heeding_hangups(&consume);
    command.stdout(Stdio::piped());
    let mut running = RunningCommand::start(command)?;
    let mut output = BufReader::new(running.0.stdout.take().context("no output")?);
    let read = tokio::task::spawn_blocking(move || {
        let mut line = String::new();
        output.read_line(&mut line).map(|_| (output, line))
    });
    // This timeout is shorter than the session of a dead member.
    let read = tokio::time::timeout(TIMEOUT, read).await;
    let (output, line) = read.context("a member reads nothing")???;
    Ok((running, output, line))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_or_hung_up_member_is_not_awaited() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let program = Program::of(&cluster);
    program.ok(&["topic", "create", "t", "-p", "1"])?;
    program.run_with_input(&["produce", "t"], "one\n")?;
    let (killed, _output, line) = member(&program).await?;
    ensure!(line == "one\n", "{line:?}");
    killed.signal(Signal::KILL)?;
    program.run_with_input(&["produce", "t"], "two\n")?;
    let (mut left, _output, line) = member(&program).await?;
    ensure!(!line.is_empty(), "it ended");
    let (status, errors) = left.ends_after(Signal::HUP).await?;
    assert_eq!(status.code(), Some(130), "{errors}");
    // The printed records are committed, and the member has left the group.
    let group = program.json(&["group", "describe", "g", "-o", "json"])?;
    ensure!(group["members"].as_array().is_some_and(Vec::is_empty), "{group}");
    committed(&program, "g", 1).await
}
