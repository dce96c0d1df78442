//! One line of the audit trail.

use std::fmt::Display;

use tidelog_types::{ErrorCode, Refusal};

use crate::service::access::caller::Caller;

/// Target of the lines. The log's rate limit exempts it.
pub const AUDIT_TARGET: &str = "tidelog_broker::audit";
/// Maximum size of a field, in bytes.
const MAX_FIELD_BYTES: usize = 16 * 1024;

/// A change in words.
#[derive(Debug, Default)]
#[must_use]
pub(in crate::service) struct Deed {
    message: &'static str,
    topic: Option<String>,
    queue: Option<String>,
    group: Option<String>,
    exchange: Option<String>,
    change: Option<String>,
    old: Option<String>,
    new: Option<String>,
}

macro_rules! setters {
    ($($method:ident $field:ident),*) => {$(
        pub(in crate::service) fn $method(mut self, value: impl Display) -> Self {
            self.$field = Some(bounded(value.to_string()));
            self
        }
    )*};
}

fn bounded(mut text: String) -> String {
    if text.len() > MAX_FIELD_BYTES {
        text.truncate(text.floor_char_boundary(MAX_FIELD_BYTES));
        text.push('…');
    }
    text
}

/// Joins the values of one field.
pub(in crate::service) fn list(all: impl IntoIterator<Item = impl Display>) -> String {
    all.into_iter()
        .map(|one| one.to_string())
        .collect::<Vec<_>>()
        .join(", ")
}

impl Deed {
    pub(in crate::service) fn new(message: &'static str) -> Self {
        Self {
            message,
            ..Self::default()
        }
    }

    setters!(topic topic, queue queue, group group, exchange exchange, detail change, from old, to new);
}

/// The line of a change that is under way. Without a deed, nothing is written.
#[derive(Debug, Default)]
#[must_use]
pub(in crate::service) struct Line(Option<Box<Draft>>);

#[derive(Debug)]
struct Draft {
    caller: Caller,
    deed: Deed,
    records: Option<u64>,
    is_done: bool,
}

impl Caller {
    pub(in crate::service) fn audit(&self, deed: impl Into<Option<Deed>>) -> Line {
        Line(deed.into().map(|deed| {
            Box::new(Draft {
                caller: self.clone(),
                deed,
                records: None,
                is_done: false,
            })
        }))
    }
}

impl Line {
    /// Makes the change, and writes the line.
    pub(in crate::service) async fn around<T>(
        self,
        change: impl Future<Output = Result<T, Refusal>>,
    ) -> Result<T, Refusal> {
        let result = change.await;
        self.end(result.as_ref().err());
        result
    }

    /// Ends a change. One that lost its leader or its time may still take effect.
    pub(in crate::service) fn end(mut self, error: Option<&Refusal>) {
        use ErrorCode::{NotCoordinator, NotEnoughReplicasAfterAppend, NotLeaderOrFollower, RequestTimedOut};
        match (&mut self.0, error) {
            (Some(draft), None) => draft.is_done = true,
            (_, Some(error))
                if error.is_outcome_unknown
                    || matches!(
                        error.code,
                        RequestTimedOut | NotCoordinator | NotLeaderOrFollower | NotEnoughReplicasAfterAppend
                    ) => {}
            _ => self.0 = None,
        }
    }

    /// Ends a change of so many records. Without any, it leaves no line.
    pub(in crate::service) fn end_with(mut self, records: u64) {
        match &mut self.0 {
            Some(draft) if records > 0 => (draft.records, draft.is_done) = (Some(records), true),
            _ => self.0 = None,
        }
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        let Some(Draft {
            caller,
            deed,
            records,
            is_done,
        }) = self.0.as_deref()
        else {
            return;
        };
        if let Some(authorizer) = &caller.listener.authorizer {
            authorizer.metrics.audit_lines.inc();
        }
        tracing::info!(
            target: AUDIT_TARGET,
            %caller,
            topic = deed.topic,
            queue = deed.queue,
            group = deed.group,
            exchange = deed.exchange,
            change = deed.change,
            old = deed.old,
            new = deed.new,
            records,
            outcome = if *is_done { "done" } else { "unknown" },
            "{}",
            deed.message
        );
    }
}
