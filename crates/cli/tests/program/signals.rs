//! Tests of commands that cannot reach a cluster: how they handle signals, and which notices they
//! print while waiting.

use std::assert_matches;
use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use super::streams::{ends, full_pipe};
use super::tidelog;

/// An address with no listener.
const CLOSED_ADDRESS: &str = "127.0.0.1:1";
/// Time that a command may take to end after the first signal.
const GRACE: Duration = Duration::from_secs(5);

/// One command of each kind that talks to a cluster.
const CONNECTING: &[&[&str]] = &[
    &["topic", "list"],
    &["topic", "create", "t"],
    &["group", "list"],
    &["group", "describe", "g"],
    &["cluster", "status"],
    &["produce", "t"],
    &["consume", "t", "--from", "latest"],
    &["consume", "t", "-g", "g"],
    &["bench", "produce"],
    &["bench", "consume"],
    &["bench", "latency"],
];

fn connecting(words: &[&str], stderr: Stdio) -> Child {
    tidelog()
        .args(words)
        .args(["--bootstrap", CLOSED_ADDRESS, "--timeout", "600"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(stderr)
        .spawn()
        .unwrap()
}

fn signal(child: &Child, signal: Signal) {
    let pid = Pid::from_raw(i32::try_from(child.id()).unwrap()).unwrap();
    kill_process(pid, signal).unwrap();
}

/// Reads up to the line that contains `words`, and returns everything that was read.
fn until(output_reader: &mut impl BufRead, words: &str) -> String {
    let mut text = String::new();
    while !text.contains(words) {
        assert_ne!(
            output_reader.read_line(&mut text).unwrap(),
            0,
            "{words:?} is not said: {text}"
        );
    }
    text
}

#[test]
fn waiting_command_reports_cause_and_handles_signals() {
    let children: Vec<_> = CONNECTING
        .iter()
        .map(|words| (words, connecting(words, Stdio::piped())))
        .collect();
    for ((words, mut child), number) in children.into_iter().zip(0..) {
        let mut output_reader = BufReader::new(child.stderr.take().unwrap());
        let waits = until(&mut output_reader, "600 s");
        for part in [CLOSED_ADDRESS, "Connection refused", "600 s"] {
            assert!(waits.contains(part), "{words:?}: {waits}");
        }
        let began = Instant::now();
        signal(
            &child,
            if number % 2 == 0 {
                Signal::INT
            } else {
                Signal::TERM
            },
        );
        let status = ends(&mut child);
        assert_eq!(status.code(), Some(130), "{words:?}");
        assert!(began.elapsed() < GRACE, "{words:?} took {:?}", began.elapsed());
        until(&mut output_reader, "interrupted while connecting");
    }
}

#[test]
fn signal_is_handled_while_stderr_is_full() {
    let (_unread, stderr) = full_pipe();
    let mut child = connecting(&["topic", "list"], stderr);
    // The command installs its signal handlers some time after it starts, so resend the signal
    // until it exits.
    let deadline = Instant::now() + GRACE;
    while child.try_wait().unwrap().is_none() && Instant::now() < deadline {
        signal(&child, Signal::INT);
        std::thread::sleep(Duration::from_millis(50));
    }
    let status = ends(&mut child);
    // Before the handlers are installed, the signal simply kills the process.
    assert_matches!(status.code(), Some(130) | None, "{status}");
}

#[test]
fn timeout_error_names_address_cause_and_flag() {
    for words in [
        &["topic", "create", "t"][..],
        &["group", "describe", "g"],
        &["produce", "t"],
    ] {
        let output = tidelog()
            .args(words)
            .args(["--bootstrap", CLOSED_ADDRESS, "--timeout", "1"])
            .stdin(Stdio::null())
            .output()
            .unwrap();
        let output_reader = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(3), "{words:?}: {output_reader}");
        for part in [CLOSED_ADDRESS, "Connection refused", "--bootstrap"] {
            assert!(output_reader.contains(part), "{words:?}: {output_reader}");
        }
    }
}
