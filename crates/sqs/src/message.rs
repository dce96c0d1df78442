//! A message's attributes, characters and checksums.

use std::collections::BTreeMap;

use md5::{Digest as _, Md5};
use sha2::Sha256;

use crate::error::{Error, ErrorKind};
use crate::limits::QUOTED;
use crate::names::is_word;

/// The only system attribute that a sender may set.
pub const TRACE_HEADER: &str = "AWSTraceHeader";
/// Maximum length of an attribute's name, and of its type, in bytes.
const MAX_NAME_BYTES: usize = 256;
/// Maximum number of a number's significant digits.
const MAX_DIGITS: usize = 38;

/// A message's attributes by name. Their order is that of the checksum.
pub type MessageAttributes = BTreeMap<String, MessageAttribute>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MessageAttribute {
    /// `String`, `Number` or `Binary`, optionally followed by a dot and a label.
    pub data_type: String,
    /// UTF-8, unless the type is binary.
    pub value: Vec<u8>,
}

impl MessageAttribute {
    pub fn text(value: impl Into<String>) -> Self {
        Self {
            data_type: "String".to_owned(),
            value: value.into().into_bytes(),
        }
    }

    pub fn is_binary(&self) -> bool {
        self.base_type() == "Binary"
    }

    fn base_type(&self) -> &str {
        self.data_type.split('.').next().unwrap_or_default()
    }

    /// Refuses a type or a value that SQS cannot carry.
    pub fn check(&self, name: &str) -> Result<(), Error> {
        let text = str::from_utf8(&self.value).ok().filter(|text| is_text(text));
        let problem = match (self.base_type(), text) {
            _ if self.data_type.len() > MAX_NAME_BYTES || !is_text(&self.data_type) => {
                "needs a DataType of at most 256 printable characters"
            }
            ("String" | "Number" | "Binary", _) if self.value.is_empty() => "needs a value that is not empty",
            ("Binary", _) | ("String", Some(_)) => return Ok(()),
            ("Number", Some(text)) if is_number(text) => return Ok(()),
            ("Number", _) => "needs a decimal number of at most 38 digits, or another DataType",
            ("String", None) => "contains a character that XML does not allow; use the DataType Binary",
            _ => "needs the DataType String, Number or Binary, optionally followed by a dot and a label",
        };
        Err(Error::invalid(format!(
            "message attribute \"{name:.QUOTED$}\" {problem}"
        )))
    }
}

fn is_number(text: &str) -> bool {
    let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
    let significant = mantissa.trim_matches(['0', '.', '-', '+']);
    text.parse::<f64>().is_ok_and(f64::is_finite)
        && significant.bytes().filter(u8::is_ascii_digit).count() <= MAX_DIGITS
}

/// Refuses a name that a sender cannot give an attribute.
pub(crate) fn check_attribute_name(name: &str) -> Result<(), Error> {
    let is_reserved = name
        .split_once('.')
        .is_some_and(|(first, _)| first.eq_ignore_ascii_case("aws") || first.eq_ignore_ascii_case("amazon"));
    if name.len() <= MAX_NAME_BYTES && name.split('.').all(is_word) && !is_reserved {
        return Ok(());
    }
    let allowed = "up to 256 letters, digits, hyphens and underscores, with single dots between them, \
                   and begin with neither AWS. nor Amazon.";
    Err(Error::bad_value("the name of a message attribute", name, allowed))
}

/// True for the characters of XML 1.0, which are those that SQS carries.
pub(crate) const fn is_xml(character: char) -> bool {
    matches!(character, '\t' | '\n' | '\r' | ' '..='\u{fffd}' | '\u{10000}'..)
}

/// True if SQS can carry this as a body or a string.
pub fn is_text(text: &str) -> bool {
    text.chars().all(is_xml)
}

pub(crate) fn check_body(body: &str) -> Result<(), Error> {
    let Some(character) = body.chars().find(|character| !is_xml(*character)) else {
        return Ok(());
    };
    let text = format!(
        "the message body contains the character U+{:04X}, which XML does not allow; encode the body, \
         for example in Base64",
        u32::from(character)
    );
    Err(Error::new(ErrorKind::InvalidMessageContents, text))
}

pub fn md5_of_body(body: &str) -> String {
    hex::encode(Md5::digest(body))
}

/// Returns the checksum that SDKs verify, or `None` without attributes.
pub fn md5_of_attributes(attributes: &MessageAttributes) -> Option<String> {
    fn add(md5: &mut Md5, bytes: &[u8]) {
        md5.update((bytes.len() as u32).to_be_bytes());
        md5.update(bytes);
    }
    let mut md5 = Md5::new();
    for (name, attribute) in attributes {
        add(&mut md5, name.as_bytes());
        add(&mut md5, attribute.data_type.as_bytes());
        md5.update([if attribute.is_binary() { 2 } else { 1 }]);
        add(&mut md5, &attribute.value);
    }
    (!attributes.is_empty()).then(|| hex::encode(md5.finalize()))
}

/// Returns the deduplication id that ContentBasedDeduplication gives a message.
pub fn content_id(body: &str) -> String {
    hex::encode(Sha256::digest(body))
}
