//! Trace context in the headers of records.

use std::collections::HashMap;
use std::fmt;

use tidelog_record::Headers;
use tracing::Span;

use crate::record::{Header, Record};

/// Carries a trace from a producer to a consumer, in headers such as `traceparent`. Set one with
/// [`propagator`](crate::client::ClientBuilder::propagator). OpenTelemetry's propagators
/// write and read these maps.
pub trait Propagator: Send + Sync + 'static {
    /// Adds the headers of the current trace, if there is one. It is called for each record, in the
    /// task that sends it. A record that has one of these headers already gets none of them.
    fn inject(&self, headers: &mut HashMap<String, String>);

    /// Makes `span` continue the trace that a record's headers name. It is called before the span
    /// is entered. Headers whose values are not text are left out.
    fn extract(&self, span: &Span, headers: &HashMap<String, String>);
}

impl dyn Propagator {
    pub(crate) fn write(&self, record: &mut Record) {
        let mut added = HashMap::new();
        self.inject(&mut added);
        if !record
            .headers
            .iter()
            .any(|header| added.contains_key(&header.key))
        {
            let headers = added.into_iter().map(|(key, value)| Header {
                key,
                value: Some(value.into()),
            });
            record.headers.extend(headers);
        }
    }

    pub(crate) fn read(&self, span: &Span, headers: &Headers) {
        let texts = headers.iter().filter_map(|header| {
            let value = str::from_utf8(header.value?).ok()?;
            Some((header.key_text().into_owned(), value.to_owned()))
        });
        self.extract(span, &texts.collect());
    }
}

impl fmt::Debug for dyn Propagator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Propagator")
    }
}
