//! The logical types that the JSON form shows as strings.

use jiff::SignedDuration;
use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::temporal::Pieces;
use uuid::Uuid;

use crate::value::Json;

/// Maximum precision and scale of a decimal. Converting takes the square of its length.
const MAX_DIGITS: usize = 100;
/// The bytes that such a decimal can need.
const MAX_DECIMAL_BYTES: usize = 64;
const NANOS_PER_DAY: i128 = 86_400_000_000_000;
/// Times are counted on the calendar, because jiff's timestamps end a day before 9999-12-31 does.
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
/// Digits that every 64-bit float holds exactly.
const FLOAT_DIGITS: usize = 15;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Logical {
    Decimal {
        precision: u8,
        scale: u8,
    },
    /// A fixed of 16 bytes.
    Uuid,
    Date,
    Time {
        unit_ns: u32,
    },
    Timestamp {
        unit_ns: u32,
    },
    LocalTimestamp {
        unit_ns: u32,
    },
}

impl Logical {
    /// `kind` is the underlying type's word, and `size` that of a fixed.
    pub(super) fn of(json: &Json<'_>, kind: &str, size: Option<usize>) -> Option<Self> {
        let name = json.get("logicalType")?.as_str()?;
        let (base, unit) = name.rsplit_once('-').unwrap_or((name, ""));
        let unit_ns = match unit {
            "millis" => 1_000_000,
            "micros" => 1_000,
            _ => 1,
        };
        Some(match (base, unit, kind, size) {
            ("decimal", "", "bytes", _) | ("decimal", "", _, Some(1..=MAX_DECIMAL_BYTES)) => {
                let precision: u8 = json.get("precision")?.as_integer()?;
                let scale = json.get("scale").map_or(Some(0), Json::as_integer)?;
                let is_valid = (1..=MAX_DIGITS).contains(&precision.into()) && scale <= precision;
                is_valid.then_some(Self::Decimal { precision, scale })?
            }
            ("uuid", "", _, Some(16)) => Self::Uuid,
            ("date", "", "int", _) => Self::Date,
            ("time", "millis", "int", _) | ("time", "micros", "long", _) => Self::Time { unit_ns },
            ("timestamp", "millis" | "micros" | "nanos", "long", _) => Self::Timestamp { unit_ns },
            ("local-timestamp", "millis" | "micros" | "nanos", "long", _) => Self::LocalTimestamp { unit_ns },
            _ => return None,
        })
    }

    /// Names what a stored value stands for. A decimal's precision has no part in that.
    pub(super) fn meaning(self) -> String {
        let unit = |unit_ns| match unit_ns {
            1 => "nanos",
            1_000 => "micros",
            _ => "millis",
        };
        match self {
            Self::Decimal { scale, .. } => format!("a decimal of scale {scale}"),
            Self::Uuid => "uuid".to_owned(),
            Self::Date => "date".to_owned(),
            Self::Time { unit_ns } => format!("time-{}", unit(unit_ns)),
            Self::Timestamp { unit_ns } => format!("timestamp-{}", unit(unit_ns)),
            Self::LocalTimestamp { unit_ns } => format!("local-timestamp-{}", unit(unit_ns)),
        }
    }

    /// Describes the strings of this type, for a message.
    pub(super) fn example(self) -> String {
        match self {
            Self::Decimal { precision, scale } => {
                format!("a decimal with at most {precision} digits, {scale} of them after the point")
            }
            Self::Uuid => "a UUID".to_owned(),
            Self::Date => "a date such as 2026-01-31".to_owned(),
            Self::Time { .. } => "a time such as 13:30:00".to_owned(),
            Self::Timestamp { .. } => "a time such as 2026-01-31T13:30:00Z".to_owned(),
            Self::LocalTimestamp { .. } => "a time such as 2026-01-31T13:30:00".to_owned(),
        }
    }

    const fn unit_ns(self) -> i128 {
        match self {
            Self::Time { unit_ns } | Self::Timestamp { unit_ns } | Self::LocalTimestamp { unit_ns } => {
                unit_ns as i128
            }
            _ => NANOS_PER_DAY,
        }
    }

    /// Returns a date or time as text, or `None` if the calendar has no such moment.
    pub(super) fn show_number(self, number: i64) -> Option<String> {
        let nanos = i128::from(number) * self.unit_ns();
        let seconds = i64::try_from(nanos / 1_000_000_000).ok()?;
        let civil = EPOCH
            .checked_add(SignedDuration::new(seconds, (nanos % 1_000_000_000) as i32))
            .ok()?;
        match self {
            Self::Date => Some(civil.date().to_string()),
            Self::Time { .. } => (0..NANOS_PER_DAY)
                .contains(&nanos)
                .then(|| civil.time().to_string()),
            Self::LocalTimestamp { .. } => Some(civil.to_string()),
            _ => Some(format!("{civil}Z")),
        }
    }

    /// Parses a date or time. Digits below the type's unit are dropped.
    pub(super) fn parse_number(self, text: &str) -> Option<i64> {
        let (civil, offset) = if let Self::Time { .. } = self {
            (
                Date::constant(1970, 1, 1).to_datetime(text.parse::<Time>().ok()?),
                0,
            )
        } else {
            let pieces = Pieces::parse(text).ok()?;
            let offset = match (self, pieces.time(), pieces.to_numeric_offset()) {
                (Self::Timestamp { .. }, _, Some(offset)) => offset.seconds(),
                (Self::LocalTimestamp { .. }, _, None) | (Self::Date, None, None) => 0,
                _ => return None,
            };
            (
                pieces.date().to_datetime(pieces.time().unwrap_or_default()),
                offset,
            )
        };
        let since = civil.duration_since(EPOCH) - SignedDuration::from_secs(offset.into());
        since.as_nanos().div_euclid(self.unit_ns()).try_into().ok()
    }

    /// True if this is a decimal with digits that JSON's parser may have dropped from the float.
    pub(super) fn is_finer_than(self, float: f64) -> bool {
        let whole_digits = format!("{:.0}", float.abs().trunc())
            .trim_start_matches('0')
            .len();
        matches!(self, Self::Decimal { scale, .. } if whole_digits + usize::from(scale) > FLOAT_DIGITS)
    }

    /// Returns a decimal or UUID as text, or `None` if the bytes are too many for one.
    pub(super) fn show_bytes(self, bytes: &[u8]) -> Option<String> {
        match self {
            Self::Decimal { scale, .. } => {
                (bytes.len() <= MAX_DECIMAL_BYTES).then(|| show_decimal(bytes, scale.into()))
            }
            _ => Some(Uuid::from_slice(bytes).ok()?.to_string()),
        }
    }

    /// Parses a decimal or UUID into `size` bytes, or into as few as it needs.
    pub(super) fn parse_bytes(self, text: &str, size: Option<usize>) -> Option<Vec<u8>> {
        let Self::Decimal { precision, scale } = self else {
            return Some(Uuid::parse_str(text).ok()?.as_bytes().to_vec());
        };
        let bytes = parse_decimal(text, precision.into(), scale.into())?;
        let sign = if bytes[0] < 0x80 { 0 } else { 0xff };
        let spare = bytes
            .windows(2)
            .take_while(|pair| pair[0] == sign && (pair[1] ^ sign) < 0x80);
        let needed = bytes.len() - spare.count();
        let size = size.unwrap_or(needed);
        (size >= needed).then(|| bytes[bytes.len() - size..].to_vec())
    }
}

/// Negates a big-endian number in two's complement.
fn negate(bytes: &mut [u8]) {
    let mut carry = true;
    for byte in bytes.iter_mut().rev() {
        (*byte, carry) = (!*byte).overflowing_add(carry.into());
    }
}

fn show_decimal(bytes: &[u8], scale: usize) -> String {
    let mut magnitude = bytes.to_vec();
    let is_negative = bytes.first().is_some_and(|byte| *byte >= 0x80);
    if is_negative {
        negate(&mut magnitude);
    }
    let mut reversed = Vec::new();
    while reversed.len() <= scale || magnitude.iter().any(|byte| *byte != 0) {
        let mut remainder = 0_u16;
        for byte in &mut magnitude {
            let part = remainder * 256 + u16::from(*byte);
            (*byte, remainder) = ((part / 10) as u8, part % 10);
        }
        reversed.push(char::from(b'0' + remainder as u8));
    }
    if scale > 0 {
        reversed.insert(scale, '.');
    }
    reversed.extend(is_negative.then_some('-'));
    reversed.into_iter().rev().collect()
}

/// Refuses a text that would need rounding.
fn parse_decimal(text: &str, precision: usize, scale: usize) -> Option<[u8; MAX_DECIMAL_BYTES]> {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let (significant, fraction) = (whole.trim_start_matches('0'), fraction.trim_end_matches('0'));
    if whole.is_empty() || fraction.len() > scale || significant.len() + scale > precision {
        return None;
    }
    let mut bytes = [0_u8; MAX_DECIMAL_BYTES];
    for digit in format!("{significant}{fraction:0<scale$}").chars() {
        let mut carry = digit.to_digit(10)?;
        for byte in bytes.iter_mut().rev() {
            let part = u32::from(*byte) * 10 + carry;
            (*byte, carry) = (part as u8, part >> 8);
        }
    }
    if text.starts_with('-') {
        negate(&mut bytes);
    }
    Some(bytes)
}
