//! The primitive types of Kafka's protocol. A response is untrusted, so nothing is allocated by a
//! count that it gives.

use bytes::{BufMut as _, Bytes};
use tidelog_types::TopicId;

/// Maximum number of the elements of all arrays in one response.
const MAX_ELEMENTS: usize = 2_000_000;

/// A kind of request, in one version.
#[derive(Debug, Clone, Copy)]
pub(super) struct Api {
    pub(super) name: &'static str,
    pub(super) key: i16,
    pub(super) version: i16,
    /// True for compact lengths and tagged fields.
    pub(super) is_flexible: bool,
}

impl Api {
    pub(super) const fn classic(name: &'static str, key: i16, version: i16) -> Self {
        Self {
            name,
            key,
            version,
            is_flexible: false,
        }
    }

    pub(super) const fn flexible(name: &'static str, key: i16, version: i16) -> Self {
        Self {
            name,
            key,
            version,
            is_flexible: true,
        }
    }
}

pub(super) struct Writer {
    pub(super) api: Api,
    bytes: Vec<u8>,
}

impl Writer {
    /// Begins a request. A connection has only one in flight, so all have the same correlation id.
    pub(super) fn new(api: Api) -> Self {
        let mut request = Self {
            api: Api {
                is_flexible: false,
                ..api
            },
            bytes: Vec::new(),
        };
        request
            .i32(0)
            .i16(api.key)
            .i16(api.version)
            .i32(0)
            .text("tidelog-mirror");
        request.api = api;
        request.end();
        request
    }

    pub(super) fn raw(&mut self, bytes: &[u8]) -> &mut Self {
        self.bytes.extend_from_slice(bytes);
        self
    }

    pub(super) fn i8(&mut self, number: i8) -> &mut Self {
        self.raw(&number.to_be_bytes())
    }

    fn i16(&mut self, number: i16) -> &mut Self {
        self.raw(&number.to_be_bytes())
    }

    pub(super) fn i32(&mut self, number: i32) -> &mut Self {
        self.raw(&number.to_be_bytes())
    }

    pub(super) fn i64(&mut self, number: i64) -> &mut Self {
        self.raw(&number.to_be_bytes())
    }

    /// Writes the length of an array or of bytes.
    pub(super) fn count(&mut self, count: usize) -> &mut Self {
        if !self.api.is_flexible {
            return self.i32(count as i32);
        }
        let mut rest = count + 1;
        while rest >= 0x80 {
            self.bytes.put_u8(rest as u8 | 0x80);
            rest >>= 7;
        }
        self.raw(&[rest as u8])
    }

    pub(super) fn null_list(&mut self) -> &mut Self {
        if self.api.is_flexible {
            self.i8(0)
        } else {
            self.i32(-1)
        }
    }

    pub(super) fn null_text(&mut self) -> &mut Self {
        if self.api.is_flexible {
            self.i8(0)
        } else {
            self.i16(-1)
        }
    }

    pub(super) fn text(&mut self, text: &str) -> &mut Self {
        if self.api.is_flexible {
            self.count(text.len())
        } else {
            self.i16(text.len() as i16)
        }
        .raw(text.as_bytes())
    }

    /// Ends a structure.
    pub(super) fn end(&mut self) -> &mut Self {
        if self.api.is_flexible { self.i8(0) } else { self }
    }

    /// Returns the request with its length in front.
    pub(super) fn finish(mut self) -> Vec<u8> {
        self.end();
        let length = (self.bytes.len() - 4) as u32;
        self.bytes[..4].copy_from_slice(&length.to_be_bytes());
        self.bytes
    }
}

/// After malformed input, each read gives zero or nothing, and [`Self::is_whole`] is false.
pub(super) struct Reader {
    rest: Bytes,
    is_flexible: bool,
    is_broken: bool,
    elements: usize,
}

impl Reader {
    /// Skips the header of a response.
    pub(super) fn new(api: Api, response: Bytes) -> Self {
        let mut reader = Self {
            rest: response,
            is_flexible: api.is_flexible,
            is_broken: false,
            elements: 0,
        };
        reader.is_broken |= reader.i32() != 0;
        reader.tags();
        reader
    }

    /// Ends the response. True if it was well-formed, and has no more bytes.
    pub(super) fn is_whole(&mut self) -> bool {
        self.tags();
        !self.is_broken && self.rest.is_empty()
    }

    fn take(&mut self, length: usize) -> Bytes {
        self.is_broken |= length > self.rest.len();
        if self.is_broken {
            Bytes::new()
        } else {
            self.rest.split_to(length)
        }
    }

    fn array<const N: usize>(&mut self) -> [u8; N] {
        (*self.take(N)).try_into().unwrap_or([0; N])
    }

    /// Skips fields of this many bytes.
    pub(super) fn skip(&mut self, length: usize) -> &mut Self {
        self.take(length);
        self
    }

    pub(super) fn i8(&mut self) -> i8 {
        i8::from_be_bytes(self.array())
    }

    pub(super) fn i16(&mut self) -> i16 {
        i16::from_be_bytes(self.array())
    }

    pub(super) fn i32(&mut self) -> i32 {
        i32::from_be_bytes(self.array())
    }

    pub(super) fn i64(&mut self) -> i64 {
        i64::from_be_bytes(self.array())
    }

    pub(super) fn id(&mut self) -> TopicId {
        TopicId::from_slice(&self.array::<16>()).expect("an id has 16 bytes")
    }

    fn varint(&mut self) -> usize {
        let mut number = 0;
        for shift in [0, 7, 14, 21, 28] {
            let [byte] = self.array();
            number |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return number;
            }
        }
        self.is_broken = true;
        0
    }

    /// Null counts as empty.
    fn length(&mut self, is_short: bool) -> usize {
        if self.is_flexible {
            return self.varint().saturating_sub(1);
        }
        let length = if is_short { self.i16().into() } else { self.i32() };
        usize::try_from(length).unwrap_or(0)
    }

    pub(super) fn bytes(&mut self) -> Bytes {
        let length = self.length(false);
        self.take(length)
    }

    pub(super) fn text(&mut self) -> String {
        let length = self.length(true);
        self.is_broken |= length > i16::MAX as usize;
        String::from_utf8_lossy(&self.take(length)).into_owned()
    }

    /// Skips an array of 32-bit numbers, and returns its length.
    pub(super) fn numbers(&mut self) -> usize {
        let count = self.length(false);
        self.take(count.saturating_mul(4)).len() / 4
    }

    /// Reads an array of structures.
    pub(super) fn list<T>(&mut self, mut element: impl FnMut(&mut Self) -> T) -> Vec<T> {
        let (count, mut all) = (self.length(false), Vec::new());
        self.elements = self.elements.saturating_add(count);
        self.is_broken |= self.elements > MAX_ELEMENTS;
        while all.len() < count && !self.is_broken {
            all.push(element(self));
            self.tags();
        }
        all
    }

    fn tags(&mut self) {
        let mut count = if self.is_flexible { self.varint() } else { 0 };
        while count > 0 && !self.is_broken {
            self.varint();
            let length = self.varint();
            self.take(length);
            count -= 1;
        }
    }
}
