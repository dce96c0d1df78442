//! Checks a record against its message. Unknown fields are refused, because nearly any bytes would
//! pass otherwise.

use prost_reflect::Cardinality;

use super::model::{Content, Field, Message, MessageId, Model};
use crate::error::Mismatch;
use crate::steps::Steps;

const VARINT: u64 = 0;
const EIGHT_BYTES: u64 = 1;
const SIZED: u64 = 2;
const GROUP_START: u64 = 3;
const GROUP_END: u64 = 4;
const FOUR_BYTES: u64 = 5;

pub(crate) fn check(
    model: &Model,
    id: MessageId,
    mut payload: &[u8],
    steps: &mut Steps,
) -> Result<(), Mismatch> {
    Walk { model, steps }.message(id, &mut payload, None, 0)
}

struct Walk<'a> {
    model: &'a Model,
    steps: &'a mut Steps,
}

impl Walk<'_> {
    /// Walks to the end of `rest`, or to the end of the group with the number `group`.
    fn message(
        &mut self,
        id: MessageId,
        rest: &mut &[u8],
        group: Option<u32>,
        depth: usize,
    ) -> Result<(), Mismatch> {
        self.steps.enter(depth)?;
        let message = &self.model.messages[id];
        let mut seen = vec![
            false;
            if message.has_required {
                message.fields.len()
            } else {
                0
            }
        ];
        self.steps.spend(seen.len() / 8)?;
        // The type's URL and the bytes of an `Any`.
        let mut packed: [&[u8]; 2] = [&[], &[]];
        while !rest.is_empty() || group.is_some() {
            let key = varint(rest)?;
            let (number, wire) = (u32::try_from(key >> 3).unwrap_or(0), key & 7);
            if wire == GROUP_END && group == Some(number) {
                break;
            }
            let Some(position) = message.position(number) else {
                return Err(Mismatch::new(format!(
                    "has a field {}, which the schema lacks",
                    key >> 3
                )));
            };
            let field = &message.fields[position];
            let bytes = self
                .field(field, wire, rest, depth)
                .map_err(|error| error.in_field(&field.name))?;
            if let Some(seen) = seen.get_mut(position) {
                *seen = true;
            }
            if let (true, 1 | 2) = (message.is_any, number) {
                packed[number as usize - 1] = bytes;
            }
        }
        check_required(message, &seen)?;
        if message.is_any {
            self.any(packed, depth)
        } else {
            Ok(())
        }
    }

    /// Walks one field. Returns its bytes if it is a string or bytes.
    fn field<'b>(
        &mut self,
        field: &Field,
        wire: u64,
        rest: &mut &'b [u8],
        depth: usize,
    ) -> Result<&'b [u8], Mismatch> {
        self.steps.spend(1)?;
        match (field.content, wire) {
            (Content::Message(id), SIZED) => self.message(id, &mut sized(rest)?, None, depth + 1)?,
            (Content::Group(id), GROUP_START) => self.message(id, rest, Some(field.number), depth + 1)?,
            (Content::Bytes, SIZED) => return sized(rest),
            (Content::String, SIZED) => {
                let bytes = sized(rest)?;
                self.steps.spend_on_bytes(bytes.len())?;
                return str::from_utf8(bytes)
                    .map(str::as_bytes)
                    .map_err(|_| Mismatch::new("is not UTF-8"));
            }
            (content, _) => match wire_of_number(content) {
                Some(own) if own == wire => number(own, rest)?,
                Some(own) if wire == SIZED && field.cardinality == Cardinality::Repeated => {
                    let mut numbers = sized(rest)?;
                    while !numbers.is_empty() {
                        self.steps.spend(1)?;
                        number(own, &mut numbers)?;
                    }
                }
                _ => return Err(Mismatch::new("is encoded as another type")),
            },
        }
        Ok(&[])
    }

    /// Walks the message in an `Any`, if the schema knows its type.
    fn any(&mut self, [url, mut bytes]: [&[u8]; 2], depth: usize) -> Result<(), Mismatch> {
        let name = str::from_utf8(url).unwrap_or_default().rsplit('/').next();
        let Some(id) = name.and_then(|name| self.model.by_name.get(name)) else {
            return Ok(());
        };
        // A decoder copies the bytes at each level.
        self.steps.spend_on_bytes(bytes.len())?;
        self.message(*id, &mut bytes, None, depth + 1)
    }
}

fn check_required(message: &Message, seen: &[bool]) -> Result<(), Mismatch> {
    let mut fields = message.fields.iter().zip(seen);
    match fields.find(|(field, seen)| !**seen && field.cardinality == Cardinality::Required) {
        Some((field, _)) => Err(Mismatch::new("is required, but missing").in_field(&field.name)),
        None => Ok(()),
    }
}

const fn wire_of_number(content: Content) -> Option<u64> {
    match content {
        Content::Varint | Content::ZigZag => Some(VARINT),
        Content::Fixed64 | Content::Double => Some(EIGHT_BYTES),
        Content::Fixed32 | Content::Float => Some(FOUR_BYTES),
        _ => None,
    }
}

fn number(wire: u64, rest: &mut &[u8]) -> Result<(), Mismatch> {
    let size = match wire {
        VARINT => return varint(rest).map(drop),
        EIGHT_BYTES => 8,
        _ => 4,
    };
    rest.split_off(..size).map(drop).ok_or_else(Mismatch::ends_early)
}

#[inline]
fn varint(rest: &mut &[u8]) -> Result<u64, Mismatch> {
    prost::encoding::decode_varint(rest).map_err(|_| Mismatch::new("ends early, or has a malformed number"))
}

fn sized<'b>(rest: &mut &'b [u8]) -> Result<&'b [u8], Mismatch> {
    let size = usize::try_from(varint(rest)?).unwrap_or(usize::MAX);
    rest.split_off(..size).ok_or_else(Mismatch::ends_early)
}
