//! The JSON in which a queue gets a message, unless its subscription is raw. It has no signature.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;

use super::request::Publication;
use super::response::Receipt;
use crate::json;
use crate::message::MessageAttribute;
use crate::output::Part;

const NOWHERE: &str = "https://sns.invalid/";

#[derive(Debug, Clone, Copy)]
pub struct Notification<'a> {
    pub publication: &'a Publication,
    pub receipt: &'a Receipt,
    /// Milliseconds since 1970.
    pub at_ms: i64,
}

impl Notification<'_> {
    /// Returns a text that SQS can carry, whatever characters the message has.
    pub fn to_json(self) -> String {
        let (message, receipt) = (&self.publication.message, self.receipt);
        let time = Timestamp::from_millisecond(self.at_ms).unwrap_or_default();
        let attributes = message
            .attributes
            .iter()
            .map(|(name, one)| (name.as_str(), attribute(one)));
        let tree = Part::Struct(vec![
            ("Type", Part::text("Notification")),
            ("MessageId", Part::text(&receipt.message_id)),
            (
                "SequenceNumber",
                Part::optional(receipt.sequence_number.map(|number| number.to_string())),
            ),
            ("TopicArn", Part::text(&self.publication.topic_arn)),
            ("Subject", Part::optional(self.publication.subject.as_ref())),
            ("Message", Part::text(&message.body)),
            ("Timestamp", Part::text(format!("{time:.3}"))),
            // Some parsers need these fields. No check of a signature accepts them.
            ("SignatureVersion", Part::text("1")),
            ("Signature", Part::text("unsigned")),
            ("SigningCertURL", Part::text(NOWHERE)),
            ("UnsubscribeURL", Part::text(NOWHERE)),
            (
                "MessageAttributes",
                Part::Map(["", ""], attributes.collect()).unless_empty(),
            ),
        ]);
        let mut out = Vec::with_capacity(message.size_bytes() + 512);
        json::write(&mut out, &tree);
        // Some consumers recognize an envelope by AWS's spaces around the first colon.
        out.splice(7..8, *b" : ");
        let text = String::from_utf8(out).expect("JSON is UTF-8");
        // JSON allows these two characters, and XML does not.
        if text.contains('\u{fffe}') || text.contains('\u{ffff}') {
            return text.replace('\u{fffe}', "\\ufffe").replace('\u{ffff}', "\\uffff");
        }
        text
    }
}

fn attribute(attribute: &MessageAttribute) -> Part<'_> {
    let value = if attribute.is_binary() {
        STANDARD.encode(&attribute.value).into()
    } else {
        String::from_utf8_lossy(&attribute.value)
    };
    Part::Struct(vec![
        ("Type", Part::text(&attribute.data_type)),
        ("Value", Part::Text(value)),
    ])
}
