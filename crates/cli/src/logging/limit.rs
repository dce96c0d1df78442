//! Rate-limits the log so that it cannot fill a disk. Each call site may write a few lines per
//! second. When that second has passed, the number of suppressed lines is reported.
//!
//! Lines at the *debug* and *trace* levels are never suppressed, because a user who enables those
//! levels wants every line. Neither are the lines that record a change of security.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tidelog_broker_server::AUDIT_TARGET;
use tracing::callsite::Identifier;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

/// Maximum number of lines per call site within [`WINDOW`].
const MAX_LINES: u32 = 10;
const WINDOW: Duration = Duration::from_secs(1);

/// The lines suppressed at one call site.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SuppressedLines {
    pub(super) lines: u64,
    /// The message of the first suppressed line.
    pub(super) message: String,
}

/// The rate limiter, as a layer in front of the log writer.
pub(super) struct Limit {
    started: Instant,
    /// Callback that reports suppressed lines.
    on_suppressed: fn(&SuppressedLines),
    call_sites: Arc<Mutex<CallSites>>,
}

impl Limit {
    pub(super) fn new(on_suppressed: fn(&SuppressedLines)) -> Self {
        Self {
            started: Instant::now(),
            on_suppressed,
            call_sites: Arc::default(),
        }
    }

    /// Spawns a thread that reports suppressed lines at the end of their window. It exits once
    /// nothing is left to report.
    fn report_later(&self) {
        let (started, on_suppressed, call_sites) =
            (self.started, self.on_suppressed, Arc::clone(&self.call_sites));
        let reporter = move || loop {
            std::thread::sleep(WINDOW);
            let (suppressed, is_suppressing) = {
                let mut call_sites = lock(&call_sites);
                let suppressed = call_sites.over(started.elapsed());
                call_sites.is_watched = call_sites.is_suppressing;
                (suppressed, call_sites.is_suppressing)
            };
            suppressed.iter().for_each(on_suppressed);
            if !is_suppressing {
                return;
            }
        };
        let thread = std::thread::Builder::new().name("log-limit".to_owned());
        if thread.spawn(reporter).is_err() {
            // The thread could not be started. The next suppressed line will try to start it again.
            lock(&self.call_sites).is_watched = false;
        }
    }
}

/// Locks the state and ignores mutex poisoning. Nothing can fail while the lock is held, so the
/// state is always consistent.
fn lock(call_sites: &Mutex<CallSites>) -> MutexGuard<'_, CallSites> {
    call_sites.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<S: Subscriber> Layer<S> for Limit {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        if *event.metadata().level() > Level::INFO || event.metadata().target() == AUDIT_TARGET {
            return true;
        }
        let now = self.started.elapsed();
        let call_site = event.metadata().callsite();
        let (passes, is_first) = {
            let mut call_sites = lock(&self.call_sites);
            let passes = call_sites.take(call_site, now, || message(event));
            let is_first = call_sites.is_suppressing && !call_sites.is_watched;
            call_sites.is_watched |= is_first;
            (passes, is_first)
        };
        if is_first {
            self.report_later();
        }
        passes
    }
}

/// The current window of each call site.
#[derive(Default)]
struct CallSites {
    windows: HashMap<Identifier, Window>,
    /// True if any window has suppressed lines.
    is_suppressing: bool,
    /// True while a reporting thread is running.
    is_watched: bool,
}

#[derive(Default)]
struct Window {
    began: Duration,
    lines: u32,
    suppressed: Option<SuppressedLines>,
}

impl CallSites {
    /// Returns true if a line from this call site may be written. `message` is called only for the
    /// first suppressed line.
    fn take(&mut self, call_site: Identifier, now: Duration, message: impl FnOnce() -> String) -> bool {
        let window = self.windows.entry(call_site).or_default();
        if now >= window.began + WINDOW {
            (window.began, window.lines) = (now, 0);
        }
        window.lines += 1;
        if window.lines <= MAX_LINES {
            return true;
        }
        self.is_suppressing = true;
        let suppressed = window.suppressed.get_or_insert_with(|| SuppressedLines {
            lines: 0,
            message: message(),
        });
        suppressed.lines += 1;
        false
    }

    /// Takes the suppressed lines of all windows that have ended.
    fn over(&mut self, now: Duration) -> Vec<SuppressedLines> {
        if !self.is_suppressing {
            return Vec::new();
        }
        let has_ended = |window: &&mut Window| now >= window.began + WINDOW;
        let over = self.windows.values_mut().filter(has_ended);
        let suppressed = over.filter_map(|window| window.suppressed.take()).collect();
        self.is_suppressing = self.windows.values().any(|window| window.suppressed.is_some());
        suppressed
    }
}

fn message(event: &Event<'_>) -> String {
    struct Message(String);
    impl Visit for Message {
        fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
            if field.name() == "message" {
                self.0 = format!("{value:?}");
            }
        }
    }
    let mut message = Message(String::new());
    event.record(&mut message);
    message.0
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[test]
    fn call_site_is_rate_limited_and_reports_suppressed() {
        let mut call_sites = CallSites::default();
        let flood = || "no answer".to_owned();
        let (noisy, calm) = (
            call_site_of(|| tracing::info!("a")),
            call_site_of(|| tracing::info!("b")),
        );
        let passed = |call_sites: &mut CallSites, call_site: &Identifier, now| {
            (0..100)
                .filter(|_| call_sites.take(call_site.clone(), now, flood))
                .count()
        };
        let second = Duration::from_secs(1);
        assert_eq!(passed(&mut call_sites, &noisy, second), MAX_LINES as usize);
        assert!(
            call_sites.take(calm, second, flood),
            "another place has its own limit"
        );
        assert_eq!(call_sites.over(second * 3 / 2), []);
        let suppressed = SuppressedLines {
            lines: 90,
            message: flood(),
        };
        assert_eq!(call_sites.over(second * 2), [suppressed]);
        assert_eq!(call_sites.over(second * 2), [], "it is told once");
        assert_eq!(passed(&mut call_sites, &noisy, second * 2), MAX_LINES as usize);
    }

    #[test]
    fn ended_flood_is_reported_without_further_line() {
        static REPORTED: Mutex<Vec<u64>> = Mutex::new(Vec::new());
        let on_suppressed = |suppressed: &SuppressedLines| REPORTED.lock().unwrap().push(suppressed.lines);
        let subscriber = tracing_subscriber::registry().with(Limit::new(on_suppressed));
        tracing::subscriber::with_default(subscriber, || (0..100).for_each(|_| tracing::info!("a flood")));
        let deadline = Instant::now() + Duration::from_secs(20);
        while REPORTED.lock().unwrap().is_empty() {
            assert!(Instant::now() < deadline, "nobody tells how many were left out");
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Returns the call site that `log` logs from.
    fn call_site_of(log: impl Fn()) -> Identifier {
        struct CallSiteProbe(Arc<Mutex<Option<Identifier>>>);
        impl<S: Subscriber> Layer<S> for CallSiteProbe {
            fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
                *self.0.lock().unwrap() = Some(event.metadata().callsite());
            }
        }
        let seen = Arc::default();
        let subscriber = tracing_subscriber::registry().with(CallSiteProbe(Arc::clone(&seen)));
        tracing::subscriber::with_default(subscriber, log);
        seen.lock().unwrap().take().unwrap()
    }

    #[test]
    fn debug_and_audit_lines_are_never_suppressed() {
        struct Count(Arc<Mutex<usize>>);
        impl<S: Subscriber> Layer<S> for Count {
            fn on_event(&self, _: &Event<'_>, _: Context<'_, S>) {
                *self.0.lock().unwrap() += 1;
            }
        }
        let count = Arc::new(Mutex::new(0));
        let subscriber = tracing_subscriber::registry()
            .with(Count(Arc::clone(&count)))
            .with(Limit::new(|_| ()));
        tracing::subscriber::with_default(subscriber, || {
            for _ in 0..50 {
                tracing::debug!("a detail");
                tracing::info!(target: AUDIT_TARGET, "a change");
            }
            assert_eq!(*count.lock().unwrap(), 100);
            for _ in 0..100 {
                tracing::warn!("a flood");
            }
        });
        assert_eq!(*count.lock().unwrap(), 100 + MAX_LINES as usize);
    }
}
