//! Fail-stop behavior: a broker aborts after a panic, and exits if its disk hangs permanently.
//! Panics are reported in a way that cannot hang on a blocked standard error.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::panic::PanicHookInfo;
use std::time::Duration;

use crate::{exit, stderr};

/// Time that a process with a hanging disk may take to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Rust's exit code for a panic.
const PANIC_EXIT_CODE: i32 = 101;

/// Reports panics through [`stderr`]. The default hook would block if standard error is not being
/// read. A release build cannot unwind, so it exits here, with the code that unwinding would give.
pub(crate) fn report_panics() {
    std::panic::set_hook(Box::new(|panic| {
        report(panic);
        if cfg!(panic = "abort") {
            std::process::exit(PANIC_EXIT_CODE);
        }
    }));
}

/// Installs a hook that reports a panic on any thread or task, and then aborts the process.
///
/// A panic means a broken invariant. Unwinding would end only one thread or task. The broker would
/// keep its session and remain leader of its partitions, but be unable to serve them. An aborted
/// broker is fenced quickly, and other brokers take over. Every record that it acknowledged is on
/// stable storage.
pub(crate) fn on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        report(panic);
        std::process::abort();
    }));
}

/// Reports the error and exits without closing the databases. Used when the disk hangs.
///
/// Closing a database would block on the disk. RocksDB's exit handlers may block too, so the
/// process is aborted if exiting takes too long.
pub(crate) fn end_at_once(error: &anyhow::Error) -> ! {
    let exit = exit::report(error);
    stderr::flush(stderr::EXIT_FLUSH_TIMEOUT);
    std::thread::spawn(|| {
        std::thread::sleep(EXIT_TIMEOUT);
        std::process::abort();
    });
    std::process::exit(exit as i32)
}

fn report(panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let name = thread.name().unwrap_or("<unnamed>");
    let backtrace = Backtrace::capture();
    let trace = match backtrace.status() {
        BacktraceStatus::Captured => format!("\n{backtrace}"),
        _ => String::new(),
    };
    stderr::lines(&format!("thread '{name}' {panic}{trace}"));
    stderr::flush(stderr::EXIT_FLUSH_TIMEOUT);
}

#[cfg(test)]
mod tests {
    use std::io::{PipeReader, PipeWriter, Write as _};
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::{Command, ExitStatus};
    use std::time::{Duration, Instant};

    /// Environment variable that is set in the child process that must panic.
    const PANIC: &str = "TIDELOG_TEST_PANIC";
    const SIGABRT: i32 = 6;

    fn panicking(test: &str) -> Command {
        let mut command = Command::new(std::env::current_exe().unwrap());
        let name = format!("fail_stop::tests::{test}");
        command.args(["--exact", "--nocapture", &name]).env(PANIC, "1");
        command
    }

    fn panic() {
        super::on_panic();
        let _ = std::thread::spawn(|| panic!("an invariant broke")).join();
    }

    #[test]
    fn panic_on_any_thread_aborts_with_message() {
        if std::env::var_os(PANIC).is_some() {
            return panic();
        }
        let output = panicking("panic_on_any_thread_aborts_with_message")
            .output()
            .unwrap();
        let stderr_text = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.signal(), Some(SIGABRT), "{stderr_text}");
        assert!(
            stderr_text.contains("an invariant broke") && stderr_text.contains("fail_stop.rs"),
            "{stderr_text}"
        );
    }

    #[test]
    fn panic_aborts_even_if_stderr_blocks() {
        if std::env::var_os(PANIC).is_some() {
            return panic();
        }
        let (reader, stderr) = full_pipe();
        let mut child = panicking("panic_aborts_even_if_stderr_blocks")
            .stderr(stderr)
            .spawn()
            .unwrap();
        let status = ends(&mut child);
        drop(reader);
        assert_eq!(status.signal(), Some(SIGABRT), "{status}");
    }

    /// Returns a full pipe. It stays open as long as the reader is kept.
    fn full_pipe() -> (PipeReader, PipeWriter) {
        let (reader, writer) = std::io::pipe().unwrap();
        let mut filler = &writer;
        rustix::io::ioctl_fionbio(filler, true).unwrap();
        while filler.write(&[b'x'; 64]).is_ok() {}
        while filler.write(b"x").is_ok() {}
        rustix::io::ioctl_fionbio(filler, false).unwrap();
        (reader, writer)
    }

    fn ends(child: &mut std::process::Child) -> ExitStatus {
        let deadline = Instant::now() + Duration::from_secs(30);
        loop {
            if let Some(status) = child.try_wait().unwrap() {
                return status;
            }
            if Instant::now() > deadline {
                child.kill().unwrap();
                panic!("the process hangs");
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}
