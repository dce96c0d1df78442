//! Logging. It goes to standard error, and never blocks or ends the program.
//!
//! A broker logs text on a terminal, and otherwise one flat JSON object per line. A command shows
//! the client library's warnings as plain lines.

mod format;
mod limit;
mod targets;

use std::fmt::{self, Write as _};
use std::io::{self, IsTerminal};

use anyhow::{Result, anyhow};
use jiff::Timestamp;
use tidelog_broker_server::AUDIT_TARGET;
use tidelog_types::{Printable, plural};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::format::{FormatEvent, FormatFields, Writer};
use tracing_subscriber::fmt::{FmtContext, MakeWriter, SubscriberBuilder};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;

use crate::exit::Failure;
use crate::stderr::{self, Stderr};
use format::{WithAuditTarget, printable_fields};
use limit::{Limit, SuppressedLines};

/// The default log filter for commands.
const COMMAND_FILTER: &str = "warn";
/// The environment variable that holds the log filter.
const VARIABLE: &str = "TIDELOG_LOG";

/// Targets that are silenced unless the filter names them. openraft logs an unreachable peer ten
/// times a second, and `object_store` every retry. The broker already reports both troubles.
const SILENCED_BY_DEFAULT: &str = "openraft=off,object_store=off";

/// Crate names that may appear in a log filter without a level. Such a name enables all log lines
/// of that crate.
const KNOWN_TARGETS: [&str; 5] = ["axum", "hyper", "openraft", "tonic", "tower"];

/// Parses a broker's configured log filter.
pub(crate) fn filter(text: &str) -> Result<EnvFilter> {
    let refused = |why: &dyn fmt::Display| {
        Failure::usage(format!(
            "invalid log.filter {text:?}: {why}; a valid example is info,tidelog_broker=debug"
        ))
    };
    let parts: Vec<&str> = text.split(',').map(str::trim).collect();
    // Reject misspelt levels. `EnvFilter` would treat one as a target name, and then log nothing
    // for any other target.
    let misspelt = parts.iter().find(|part| {
        let is_word = part.bytes().all(|byte| byte.is_ascii_alphabetic());
        is_word && !part.is_empty() && !KNOWN_TARGETS.contains(part) && part.parse::<LevelFilter>().is_err()
    });
    if let Some(word) = misspelt {
        return Err(refused(&format!(
            "{word:?} is not a log level (off, error, warn, info, debug or trace)"
        ))
        .into());
    }
    let parts: Vec<String> = parts.into_iter().map(targets::current).collect();
    let whole = format!("{SILENCED_BY_DEFAULT},{}", parts.join(","));
    Ok(EnvFilter::try_new(whole).map_err(|error| refused(&error))?)
}

/// Adds the audit trail to a filter that does not name it, so that a higher level hides no change.
pub(crate) fn with_audit(filter: &str) -> String {
    if filter.contains(AUDIT_TARGET) || filter.trim().eq_ignore_ascii_case("off") {
        return filter.to_owned();
    }
    format!("{AUDIT_TARGET}=info,{filter}")
}

/// Gives audit lines the room that the queue of lines keeps for them.
struct LogWriter;

impl MakeWriter<'_> for LogWriter {
    type Writer = Stderr;

    fn make_writer(&self) -> Stderr {
        Stderr::Plain
    }

    fn make_writer_for(&self, metadata: &tracing::Metadata<'_>) -> Stderr {
        if metadata.target() == AUDIT_TARGET {
            Stderr::Audit
        } else {
            Stderr::Plain
        }
    }
}

/// Warns if this program is unoptimised, so that its speed is not taken for Tidelog's.
pub(crate) fn warn_if_unoptimised() {
    if env!("TIDELOG_OPT_LEVEL") == "0" {
        tracing::warn!(
            "this program is unoptimised, and many times slower than that of `cargo xtask install`"
        );
    }
}

/// Starts a broker's logging with its configured filter.
pub(crate) fn start(text: &str) -> Result<()> {
    let filter = filter(text)?;
    // Show each line's target only at debug and trace levels.
    let with_target = filter
        .max_level_hint()
        .is_none_or(|level| level > LevelFilter::INFO);
    let builder = builder(filter).with_target(with_target);
    let started = if io::stderr().is_terminal() {
        stderr::set_notice(text_notice);
        let limit = Limit::new(|suppressed| stderr::emit(text_line(&suppressed_line(suppressed))));
        let builder = builder.with_ansi(true).fmt_fields(printable_fields());
        builder
            .map_event_format(WithAuditTarget::new)
            .finish()
            .with(limit)
            .try_init()
    } else {
        stderr::set_notice(json_notice);
        let limit = Limit::new(|suppressed| {
            stderr::emit(json_line(&suppressed_line(suppressed), suppressed.lines));
        });
        let builder = builder.json().flatten_event(true).with_current_span(false);
        builder
            .with_span_list(false)
            .map_event_format(WithAuditTarget::new)
            .finish()
            .with(limit)
            .try_init()
    };
    started.map_err(|error| anyhow!("{error}"))
}

/// Starts a command's logging: warnings only, unless the environment sets another filter.
pub(crate) fn start_command() -> Result<()> {
    let filter = std::env::var(VARIABLE).unwrap_or_else(|_| COMMAND_FILTER.to_owned());
    let filter = EnvFilter::try_new(&filter).map_err(|error| {
        Failure::usage(format!(
            "invalid {VARIABLE}={filter:?}: {error}; a valid example is warn,tidelog_client=debug"
        ))
    })?;
    let started = builder(filter).event_format(Plain).try_init();
    started.map_err(|error| anyhow!("{error}"))
}

fn builder(
    filter: EnvFilter,
) -> SubscriberBuilder<
    tracing_subscriber::fmt::format::DefaultFields,
    tracing_subscriber::fmt::format::Format,
    EnvFilter,
    LogWriter,
> {
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        // Internal errors would be logged with `eprintln!`, which panics if standard error is gone.
        .log_internal_errors(false)
        .with_writer(LogWriter)
}

fn lost_lines(lost: u64) -> String {
    format!(
        "dropped {} because standard error was blocked",
        plural(lost, "log line")
    )
}

fn suppressed_line(suppressed: &SuppressedLines) -> String {
    let SuppressedLines { lines, message } = suppressed;
    format!("suppressed {}: {message}", plural(lines, "similar log line"))
}

fn text_notice(lost: u64) -> Vec<u8> {
    text_line(&lost_lines(lost))
}

fn json_notice(lost: u64) -> Vec<u8> {
    json_line(&lost_lines(lost), lost)
}

/// Formats a warning about logging itself, such as lost or suppressed lines.
fn text_line(message: &str) -> Vec<u8> {
    format!("{}  WARN {}\n", Timestamp::now(), Printable(message)).into_bytes()
}

fn json_line(message: &str, lines: u64) -> Vec<u8> {
    let line = serde_json::json!({
        "timestamp": Timestamp::now().to_string(),
        "level": "WARN",
        "message": message,
        "lines": lines,
    });
    format!("{line}\n").into_bytes()
}

/// Formats events as `tidelog: warning: what happened (topic: orders, error: …)`. Timestamps and
/// targets are omitted, because the user of a command does not need them.
struct Plain;

impl<S, N> FormatEvent<S, N> for Plain
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        _: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut event_text = EventText::default();
        event.record(&mut event_text);
        let level = match *event.metadata().level() {
            Level::ERROR => "error",
            Level::WARN => "warning",
            Level::INFO => "info",
            Level::DEBUG => "debug",
            Level::TRACE => "trace",
        };
        writeln!(writer, "{}", event_text.line(level))
    }
}

/// The message and fields of an event.
#[derive(Default)]
struct EventText {
    message: String,
    fields: String,
}

impl EventText {
    fn line(&self, level: &str) -> String {
        let line = match self.fields.as_str() {
            "" => format!("tidelog: {level}: {}", self.message),
            fields => format!("tidelog: {level}: {} ({fields})", self.message),
        };
        // Keep one line per event, whatever its fields contain.
        Printable(&line.replace(['\n', '\r'], " ")).to_string()
    }
}

impl Visit for EventText {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // Writing to a String cannot fail.
        if field.name() == "message" {
            let _ = write!(self.message, "{value:?}");
            return;
        }
        let comma = if self.fields.is_empty() { "" } else { ", " };
        let _ = write!(self.fields, "{comma}{}: {value:?}", field.name());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;

    #[test]
    fn misspelt_log_level_is_refused() {
        for taken in [
            "warn",
            "INFO, tidelog_broker=debug",
            "off",
            "info,openraft",
            "tidelog_broker",
            "",
        ] {
            assert!(filter(taken).is_ok(), "{taken}");
        }
        for refused in ["warning", "verbose", "info,err", "tidelog_broker=loud"] {
            let error = filter(refused).unwrap_err().to_string();
            assert!(
                error.contains("log.filter") && error.contains("a valid example is"),
                "{error}"
            );
        }
    }

    #[derive(Clone, Default)]
    struct LogBuffer(Arc<Mutex<Vec<u8>>>);

    impl io::Write for LogBuffer {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn shown(act: impl FnOnce()) -> String {
        let kept = LogBuffer::default();
        let writer = kept.clone();
        let subscriber = tracing_subscriber::fmt()
            .with_env_filter(EnvFilter::new(COMMAND_FILTER))
            .event_format(Plain)
            .with_writer(move || writer.clone())
            .finish();
        tracing::subscriber::with_default(subscriber, act);
        let bytes = kept.0.lock().unwrap().clone();
        String::from_utf8(bytes).unwrap()
    }

    #[test]
    fn command_logs_only_warnings_as_plain_lines() {
        let text = shown(|| {
            let error = "refused\nit";
            tracing::warn!(broker = 2, %error, "broker {} does not answer", 2);
            tracing::error!("it is over");
            tracing::info!("nobody asked");
        });
        assert_eq!(
            text,
            "tidelog: warning: broker 2 does not answer (broker: 2, error: refused it)\ntidelog: error: it is over\n"
        );
    }

    fn logged_on_terminal(act: impl FnOnce()) -> Vec<u8> {
        let kept = LogBuffer::default();
        let writer = kept.clone();
        let broker = tracing_subscriber::fmt()
            .with_ansi(false)
            .fmt_fields(printable_fields());
        tracing::subscriber::with_default(broker.with_writer(move || writer.clone()).finish(), act);
        kept.0.lock().unwrap().clone()
    }

    #[test]
    fn terminal_line_separates_message_and_fields() {
        let error = "the disk is full";
        let logged = logged_on_terminal(|| tracing::warn!(%error, broker = 2, "a write failed"));
        let text = String::from_utf8(logged).unwrap();
        assert!(
            text.ends_with("a write failed | error=the disk is full | broker=2\n"),
            "{text}"
        );
    }

    #[test]
    fn client_text_cannot_steer_a_terminal() {
        let act = || {
            let group = "g\nforged\x1b[31m";
            tracing::warn!(%group, "{group} is refused");
        };
        let logged = logged_on_terminal(act);
        for text in [logged, shown(act).into(), text_line("g\nforged\x1b[31m")] {
            let text = String::from_utf8(text).unwrap();
            assert!(
                text.contains("forged") && !text.trim_end().contains(char::is_control),
                "{text:?}"
            );
        }
    }

    #[test]
    fn lost_line_notice_matches_log_format() {
        let line: serde_json::Value = serde_json::from_slice(&json_notice(7)).unwrap();
        assert_eq!((&line["level"], &line["lines"]), (&"WARN".into(), &7.into()));
        assert!(line["timestamp"].as_str().unwrap().ends_with('Z'));
        let text = String::from_utf8(text_notice(7)).unwrap();
        assert!(
            text.contains("WARN") && text.ends_with("standard error was blocked\n"),
            "{text}"
        );
    }
}
