//! Signal handling. The first SIGINT, SIGTERM or SIGHUP (a closed terminal) starts a graceful
//! shutdown, and a second signal ends the program at once. SIGHUP never counts as the second
//! signal, because closing a terminal delivers it twice: from the kernel and from the shell.

use std::sync::LazyLock;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::exit::{Exit, Failure};
use crate::{report, stderr};

/// Time that a command may take to end after the first signal.
const GRACE: Duration = Duration::from_secs(5);
/// The part of `GRACE` that a command may spend waiting for brokers. The remaining time is for
/// printing its final messages.
pub(crate) const CLOSE: Duration = Duration::from_secs(4);
/// Time allowed for flushing standard error when a second signal ends the program.
const AT_ONCE: Duration = Duration::from_millis(200);

/// The process-wide token that the first signal cancels.
static FIRST: LazyLock<CancellationToken> = LazyLock::new(CancellationToken::new);

/// Returns a token that the first signal cancels, if the program listens for signals.
pub(crate) fn first() -> CancellationToken {
    FIRST.clone()
}

/// Installs the signal handlers for a broker. Its graceful shutdown has no time limit. Must be
/// called inside the runtime.
pub(crate) fn listen() -> Result<CancellationToken> {
    listen_for(None)
}

/// Installs the signal handlers for a client command. The process exits a few seconds after the
/// first signal, even if the command is blocked.
pub(crate) fn listen_for_command() -> Result<CancellationToken> {
    listen_for(Some(GRACE))
}

/// The tokens that the first and the second signal cancel.
pub(crate) struct Signals {
    pub(crate) first: CancellationToken,
    pub(crate) second: CancellationToken,
}

/// Installs the signal handlers for a command that runs other programs. After the first signal
/// these may finish, without a time limit. The process exits a few seconds after the second.
pub(crate) fn listen_for_worker() -> Result<Signals> {
    let (mut signals, second) = (signals()?, CancellationToken::new());
    let tokens = Signals {
        first: first(),
        second: second.clone(),
    };
    tokio::spawn(async move {
        signals.recv().await;
        FIRST.cancel();
        second_signal(&mut signals).await;
        second.cancel();
        tokio::time::sleep(GRACE).await;
        stderr::flush(AT_ONCE);
        std::process::exit(Exit::Interrupted as i32);
    });
    Ok(tokens)
}

/// Builds the error of an interrupted command. `left` describes what was not done.
pub(crate) fn ended(left: &str) -> anyhow::Error {
    Failure::new(Exit::Interrupted, format!("interrupted: {left}")).into()
}

fn listen_for(grace: Option<Duration>) -> Result<CancellationToken> {
    let mut signals = signals()?;
    tokio::spawn(async move {
        signals.recv().await;
        FIRST.cancel();
        let too_long = async {
            match grace {
                Some(grace) => tokio::time::sleep(grace).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = second_signal(&mut signals) => {}
            () = too_long => {
                report!("tidelog: still running {} s after the signal to stop; exiting anyway", GRACE.as_secs());
            }
        }
        stderr::flush(AT_ONCE);
        std::process::exit(Exit::Interrupted as i32);
    });
    Ok(first())
}

/// Waits for a second signal, other than SIGHUP.
async fn second_signal(signals: &mut mpsc::Receiver<SignalKind>) {
    while let Some(kind) = signals.recv().await {
        if kind != SignalKind::hangup() {
            return;
        }
    }
    // The channel closes when the runtime shuts down. That must not replace the exit code.
    std::future::pending::<()>().await;
}

/// Returns a channel that receives every termination signal.
fn signals() -> Result<mpsc::Receiver<SignalKind>> {
    let (sender, signals) = mpsc::channel(1);
    let hangup = (!ignores_hangup()).then_some((SignalKind::hangup(), "SIGHUP"));
    let ends = [
        (SignalKind::interrupt(), "SIGINT"),
        (SignalKind::terminate(), "SIGTERM"),
    ];
    for (kind, name) in ends.into_iter().chain(hangup) {
        let mut signal = signal(kind).with_context(|| format!("listening for {name}"))?;
        let sender = sender.clone();
        tokio::spawn(
            async move { while signal.recv().await.is_some() && sender.send(kind).await.is_ok() {} },
        );
    }
    Ok(signals)
}

/// True if SIGHUP was ignored at startup, as under `nohup`.
fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    ignored.is_some_and(|mask| mask & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn counts_as_second_signal(sent: &[SignalKind]) -> bool {
        let (sender, mut signals) = mpsc::channel(4);
        for kind in sent {
            sender.try_send(*kind).unwrap();
        }
        drop(sender);
        tokio::select! {
            biased;
            () = second_signal(&mut signals) => true,
            () = std::future::ready(()) => false,
        }
    }

    #[tokio::test]
    async fn runtime_shutdown_is_no_second_signal() {
        assert!(!counts_as_second_signal(&[]).await);
        assert!(!counts_as_second_signal(&[SignalKind::hangup()]).await);
        assert!(counts_as_second_signal(&[SignalKind::hangup(), SignalKind::terminate()]).await);
    }
}
