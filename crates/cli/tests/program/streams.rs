//! Behavior when standard output or standard error is not writable: closed by the reader, a full
//! pipe, or a full disk.

use std::fs::File;
use std::io::{PipeReader, Read, Write};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use super::data::Fixture;
use super::tidelog;

/// Maximum time that a trivial command may take.
const SOON: Duration = Duration::from_secs(30);
/// An address with no listener.
const CLOSED_ADDRESS: &str = "127.0.0.1:1";

/// Commands that write to standard error, with their exit codes.
const STDERR_COMMANDS: &[(&[&str], i32)] = &[
    (&["no-such-command"], 2),
    (&["log", "verify", "/no/such/folder"], 4),
    (&["server", "--check-config"], 2),
    (
        &["topic", "list", "--timeout", "2", "--bootstrap", CLOSED_ADDRESS],
        3,
    ),
    (
        &["produce", "t", "--timeout", "2", "--bootstrap", CLOSED_ADDRESS],
        3,
    ),
    (
        &[
            "consume",
            "t",
            "--from",
            "latest",
            "--timeout",
            "1",
            "--bootstrap",
            CLOSED_ADDRESS,
        ],
        3,
    ),
];

/// Waits for a process to exit. If it takes too long, kills it and fails the test.
pub(super) fn ends(child: &mut Child) -> ExitStatus {
    let deadline = Instant::now() + SOON;
    loop {
        if let Some(status) = child.try_wait().unwrap() {
            return status;
        }
        if Instant::now() > deadline {
            child.kill().unwrap();
            panic!("the process hangs");
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}

fn full_disk() -> File {
    File::options().write(true).open("/dev/full").unwrap()
}

/// Returns a full pipe. It stays open as long as the reader is kept.
pub(super) fn full_pipe() -> (PipeReader, Stdio) {
    let (reader, writer) = std::io::pipe().unwrap();
    rustix::io::ioctl_fionbio(&writer, true).unwrap();
    while (&writer).write(&[b'x'; 64]).is_ok() {}
    while (&writer).write(b"x").is_ok() {}
    rustix::io::ioctl_fionbio(&writer, false).unwrap();
    (reader, writer.into())
}

/// Returns a pipe whose read end is closed.
fn closed_pipe() -> Stdio {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    writer.into()
}

fn spawn(mut command: Command, stdout: Stdio, stderr: Stdio) -> Child {
    command
        .stdin(Stdio::null())
        .stdout(stdout)
        .stderr(stderr)
        .spawn()
        .unwrap()
}

fn command(words: &[&str]) -> Command {
    let mut command = tidelog();
    command.args(words);
    command
}

#[test]
fn exit_code_is_unaffected_by_broken_stderr() {
    for (words, code) in STDERR_COMMANDS {
        let (_unread, full) = full_pipe();
        for (what, stderr) in [
            ("closed", closed_pipe()),
            ("full", full),
            ("a full disk", full_disk().into()),
        ] {
            let mut child = spawn(command(words), Stdio::null(), stderr);
            let status = ends(&mut child);
            assert_eq!(status.code(), Some(*code), "{words:?} with {what}: {status}");
        }
    }
}

#[test]
fn full_disk_on_stdout_exits_1_with_message() {
    let fixture = Fixture::new(1, b"value");
    let path = fixture.path().to_str().unwrap();
    for words in [
        &["--help"][..],
        &["completions", "bash"],
        &["server", "--check-config", "--node-id", "1", "--data-dir", "D"],
        &["log", "dump", path],
        &["log", "dump", path, "-o", "json"],
        &["log", "dump", path, "--records"],
        &["log", "stats", path, "-o", "json"],
    ] {
        let child = spawn(command(words), full_disk().into(), Stdio::piped());
        let output = child.wait_with_output().unwrap();
        let message = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{words:?}: {message}");
        assert_eq!(message.lines().count(), 1, "{words:?}: {message}");
        assert!(
            message.contains("standard output") && message.contains("No space left"),
            "{words:?}: {message}"
        );
    }
}

#[test]
fn closed_stdout_pipe_exits_0_silently() {
    for words in [&["--help"][..], &["completions", "bash"]] {
        let child = spawn(command(words), closed_pipe(), Stdio::piped());
        let output = child.wait_with_output().unwrap();
        let message = String::from_utf8(output.stderr).unwrap();
        assert_eq!(
            (output.status.code(), message.as_str()),
            (Some(0), ""),
            "{words:?}"
        );
    }
}

#[test]
fn stderr_is_complete_on_exit() {
    let (mut reader, stderr) = std::io::pipe().unwrap();
    let mut child = spawn(command(&["no-such-command"]), Stdio::null(), stderr.into());
    let mut message = String::new();
    reader.read_to_string(&mut message).unwrap();
    ends(&mut child);
    assert!(message.trim_end().ends_with("'--help'."), "{message}");
}
