//! A place in each partition of a topic, as text for an address.
//!
//! The bytes are the start of the topic's id, and then varints: for each partition its distance
//! from the previous one, and its place.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use tidelog_client::admin::TopicId;

/// Number of bytes of the topic's id. They tell a topic from an earlier one of the same name.
const ID_BYTES: usize = 3;

/// The bit that marks a time. No offset has it.
const TIME_BIT: u64 = 1 << 63;

/// A place for each partition. The record at that place lies after the cursor.
pub(crate) type Cursor = BTreeMap<u32, Place>;

/// A place in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    Offset(u64),
    /// The first record at or after this time, in milliseconds since 1970. It stands in for an
    /// offset while the partition has no leader.
    Time(i64),
}

impl Place {
    /// A place after every record.
    pub(crate) const END: Self = Self::Offset(!TIME_BIT);

    fn number(self) -> u64 {
        match self {
            Self::Offset(offset) => offset.min(!TIME_BIT),
            Self::Time(ms) => ms.max(0) as u64 | TIME_BIT,
        }
    }

    const fn of_number(number: u64) -> Self {
        match number & TIME_BIT {
            0 => Self::Offset(number),
            _ => Self::Time((number & !TIME_BIT) as i64),
        }
    }
}

pub(crate) fn encode(topic: TopicId, cursor: &Cursor) -> String {
    let mut bytes = topic.as_bytes()[..ID_BYTES].to_vec();
    let mut previous = 0;
    for (partition, place) in cursor {
        for mut number in [u64::from(partition - previous), place.number()] {
            while number >= 0x80 {
                bytes.push(number as u8 | 0x80);
                number >>= 7;
            }
            bytes.push(number as u8);
        }
        previous = *partition;
    }
    BASE64.encode(bytes)
}

pub(crate) fn decode(topic: TopicId, text: &str) -> Result<Cursor, &'static str> {
    const MALFORMED: &str = "invalid cursor; use the `before` or `after` value of an earlier response";
    let bytes = BASE64.decode(text).map_err(|_| MALFORMED)?;
    let (id, mut rest) = bytes.split_at_checked(ID_BYTES).ok_or(MALFORMED)?;
    if id != &topic.as_bytes()[..ID_BYTES] {
        return Err(
            "the paging cursor belongs to another topic, or to a deleted topic with the same name; retry \
             without the cursor",
        );
    }
    let (mut cursor, mut partition) = (Cursor::new(), 0_u32);
    while !rest.is_empty() {
        let distance = varint(&mut rest).and_then(|distance| u32::try_from(distance).ok());
        partition = distance
            .and_then(|distance| partition.checked_add(distance))
            .ok_or(MALFORMED)?;
        cursor.insert(partition, Place::of_number(varint(&mut rest).ok_or(MALFORMED)?));
    }
    Ok(cursor)
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = *bytes.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}
