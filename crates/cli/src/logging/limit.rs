//! Rate-limits the log so that it cannot fill a disk. Each call site may write a few lines per
//! second. After that second, the number of suppressed lines is reported.
//!
//! Lines at the *debug* and *trace* levels are never suppressed, because a user who enables them
//! wants them all.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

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
pub(super) struct LeftOut {
    pub(super) lines: u64,
    /// The message of the first suppressed line.
    pub(super) message: String,
}

/// The rate limiter, as a layer in front of the log writer.
pub(super) struct Limit {
    started: Instant,
    /// Callback that reports suppressed lines.
    tell: fn(&LeftOut),
    places: Arc<Mutex<Places>>,
}

impl Limit {
    pub(super) fn new(tell: fn(&LeftOut)) -> Self {
        Self {
            started: Instant::now(),
            tell,
            places: Arc::default(),
        }
    }

    /// Spawns a thread that reports suppressed lines at the end of their window. It exits once
    /// nothing is left to report.
    fn tell_later(&self) {
        let (started, tell, places) = (self.started, self.tell, Arc::clone(&self.places));
        let telling = move || loop {
            std::thread::sleep(WINDOW);
            let (left_out, is_leaving_out) = {
                let mut places = lock(&places);
                let left_out = places.over(started.elapsed());
                places.is_watched = places.is_leaving_out;
                (left_out, places.is_leaving_out)
            };
            left_out.iter().for_each(tell);
            if !is_leaving_out {
                return;
            }
        };
        let thread = std::thread::Builder::new().name("log-limit".to_owned());
        if thread.spawn(telling).is_err() {
            // The next suppressed line tries again.
            lock(&self.places).is_watched = false;
        }
    }
}

/// Ignores poisoning. No step under the lock can fail, so the state is always consistent.
fn lock(places: &Mutex<Places>) -> MutexGuard<'_, Places> {
    places.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<S: Subscriber> Layer<S> for Limit {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        if *event.metadata().level() > Level::INFO {
            return true;
        }
        let now = self.started.elapsed();
        let place = event.metadata().callsite();
        let (passes, is_first) = {
            let mut places = lock(&self.places);
            let passes = places.take(place, now, || message(event));
            let is_first = places.is_leaving_out && !places.is_watched;
            places.is_watched |= is_first;
            (passes, is_first)
        };
        if is_first {
            self.tell_later();
        }
        passes
    }
}

/// The current window of each call site.
#[derive(Default)]
struct Places {
    windows: HashMap<Identifier, Window>,
    /// True if any window has suppressed lines.
    is_leaving_out: bool,
    /// True while a reporting thread is running.
    is_watched: bool,
}

#[derive(Default)]
struct Window {
    began: Duration,
    lines: u32,
    left_out: Option<LeftOut>,
}

impl Places {
    /// Returns true if a line from this call site may be written. `message` is called only for the
    /// first suppressed line.
    fn take(&mut self, place: Identifier, now: Duration, message: impl FnOnce() -> String) -> bool {
        let window = self.windows.entry(place).or_default();
        if now >= window.began + WINDOW {
            (window.began, window.lines) = (now, 0);
        }
        window.lines += 1;
        if window.lines <= MAX_LINES {
            return true;
        }
        self.is_leaving_out = true;
        let left_out = window.left_out.get_or_insert_with(|| LeftOut {
            lines: 0,
            message: message(),
        });
        left_out.lines += 1;
        false
    }

    /// Takes the suppressed lines of all windows that have ended.
    fn over(&mut self, now: Duration) -> Vec<LeftOut> {
        if !self.is_leaving_out {
            return Vec::new();
        }
        let is_over = |window: &&mut Window| now >= window.began + WINDOW;
        let over = self.windows.values_mut().filter(is_over);
        let left_out = over.filter_map(|window| window.left_out.take()).collect();
        self.is_leaving_out = self.windows.values().any(|window| window.left_out.is_some());
        left_out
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
    fn one_place_writes_a_few_lines_a_second_and_then_how_many_were_left_out() {
        let mut places = Places::default();
        let flood = || "no answer".to_owned();
        let (noisy, calm) = (place_of(|| tracing::info!("a")), place_of(|| tracing::info!("b")));
        let passed = |places: &mut Places, place: &Identifier, now| {
            (0..100)
                .filter(|_| places.take(place.clone(), now, flood))
                .count()
        };
        let second = Duration::from_secs(1);
        assert_eq!(passed(&mut places, &noisy, second), MAX_LINES as usize);
        assert!(
            places.take(calm, second, flood),
            "another place has its own limit"
        );
        assert_eq!(places.over(second * 3 / 2), []);
        let left_out = LeftOut {
            lines: 90,
            message: flood(),
        };
        assert_eq!(places.over(second * 2), [left_out]);
        assert_eq!(places.over(second * 2), [], "it is told once");
        assert_eq!(passed(&mut places, &noisy, second * 2), MAX_LINES as usize);
    }

    #[test]
    fn a_flood_that_has_ended_is_told_of_without_another_line() {
        static TOLD: Mutex<Vec<u64>> = Mutex::new(Vec::new());
        let tell = |left_out: &LeftOut| TOLD.lock().unwrap().push(left_out.lines);
        let subscriber = tracing_subscriber::registry().with(Limit::new(tell));
        tracing::subscriber::with_default(subscriber, || (0..100).for_each(|_| tracing::info!("a flood")));
        let deadline = Instant::now() + Duration::from_secs(20);
        while TOLD.lock().unwrap().is_empty() {
            assert!(Instant::now() < deadline, "nobody tells how many were left out");
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Returns the call site that `log` logs from.
    fn place_of(log: impl Fn()) -> Identifier {
        struct Seen(Arc<Mutex<Option<Identifier>>>);
        impl<S: Subscriber> Layer<S> for Seen {
            fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
                *self.0.lock().unwrap() = Some(event.metadata().callsite());
            }
        }
        let seen = Arc::default();
        let subscriber = tracing_subscriber::registry().with(Seen(Arc::clone(&seen)));
        tracing::subscriber::with_default(subscriber, log);
        seen.lock().unwrap().take().unwrap()
    }

    #[test]
    fn who_asks_for_details_gets_them_all() {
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
            for _ in 0..100 {
                tracing::debug!("a detail");
            }
            assert_eq!(*count.lock().unwrap(), 100);
            for _ in 0..100 {
                tracing::warn!("a flood");
            }
        });
        assert_eq!(*count.lock().unwrap(), 100 + MAX_LINES as usize);
    }
}
