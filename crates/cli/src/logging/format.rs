//! The parts of a broker's log format that differ from the library's.

use std::fmt;

use tidelog_broker_server::AUDIT_TARGET;
use tidelog_types::Printable;
use tracing::field::Field;
use tracing::{Event, Subscriber};
use tracing_subscriber::field::MakeExt as _;
use tracing_subscriber::fmt::FmtContext;
use tracing_subscriber::fmt::format::{Format, FormatEvent, FormatFields, Writer, debug_fn};
use tracing_subscriber::registry::LookupSpan;

/// Shows the target of audit lines even if other lines have none, because collectors select by it.
pub(super) struct WithAuditTarget<F> {
    audit: Format<F>,
    other: Format<F>,
}

impl<F: Clone> WithAuditTarget<F> {
    pub(super) fn new(other: Format<F>) -> Self {
        Self {
            audit: other.clone().with_target(true),
            other,
        }
    }
}

impl<S, N, F> FormatEvent<S, N> for WithAuditTarget<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    Format<F>: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let is_audit = event.metadata().target() == AUDIT_TARGET;
        let format = if is_audit { &self.audit } else { &self.other };
        format.format_event(context, writer, event)
    }
}

/// Formats fields for a terminal. Any of them may hold a client's text, so all are escaped.
/// Messages and values contain spaces, so a bar marks where each ends.
pub(super) fn printable_fields() -> impl for<'a> FormatFields<'a> + Send + Sync {
    let field = |writer: &mut Writer<'_>, field: &Field, value: &dyn fmt::Debug| {
        let value = format!("{value:?}");
        match field.name() {
            "message" => write!(writer, "{}", Printable(&value)),
            name => write!(writer, "{name}={}", Printable(&value)),
        }
    };
    debug_fn(field).delimited(" | ")
}
