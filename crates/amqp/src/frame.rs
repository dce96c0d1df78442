//! Cuts bytes into frames, and joins the frames of one channel to commands.

use std::mem;

use bytes::{Buf, Bytes};

use crate::error::{Error, ReplyCode};
use crate::limits::MAX_FRAME_BYTES;
use crate::method::Method;
use crate::properties::Properties;
use crate::table::Value;

/// The first bytes that a client sends. A server returns them to a client of another version.
pub const PROTOCOL_HEADER: &[u8; 8] = b"AMQP\0\0\x09\x01";
/// The size of a frame's type, channel and length.
pub(crate) const HEAD_BYTES: usize = 7;
/// The size of a frame beside its payload.
pub const OVERHEAD_BYTES: usize = HEAD_BYTES + 1;
pub(crate) const END: u8 = 0xCE;
/// The only class whose methods have content.
pub(crate) const BASIC_CLASS: u16 = 60;
/// The size of a header frame beside its properties.
const HEADER_FRAME_BYTES: usize = OVERHEAD_BYTES + 12;
/// Has the number of headers that a delivery lacks.
pub const OMITTED_HEADER: &str = "tidelog.omitted-headers";
/// The size of that header: a short string, a type and an integer.
const OMITTED_BYTES: usize = OMITTED_HEADER.len() + 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FrameKind {
    Method = 1,
    Header = 2,
    Body = 3,
    Heartbeat = 8,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame {
    pub kind: FrameKind,
    pub channel: u16,
    pub payload: Bytes,
}

impl Frame {
    /// Returns the size of the frame with which `bytes` begin, as far as they show it. As in
    /// RabbitMQ, `max_bytes` limits only the payload, because some clients count that way.
    pub fn size(bytes: &[u8], max_bytes: usize) -> Result<usize, Error> {
        let Some(mut length) = bytes.get(3..HEAD_BYTES) else {
            return Ok(OVERHEAD_BYTES);
        };
        let length = length.get_u32() as usize;
        if length > max_bytes {
            return Err(ReplyCode::FrameError.because(format!(
                "a frame of {length} bytes exceeds the limit of {max_bytes}; send smaller headers or \
                 arguments"
            )));
        }
        Ok(length + OVERHEAD_BYTES)
    }

    /// Takes the first frame out of a `Bytes` or a `BytesMut` without a copy, if all of it is
    /// there. After an error, the next frame cannot be found.
    pub fn take(bytes: &mut (impl Buf + AsRef<[u8]>), max_bytes: usize) -> Result<Option<Self>, Error> {
        let size = Self::size((*bytes).as_ref(), max_bytes)?;
        if size > bytes.remaining() {
            return Ok(None);
        }
        let (number, channel, _length) = (bytes.get_u8(), bytes.get_u16(), bytes.get_u32());
        let payload = bytes.copy_to_bytes(size - OVERHEAD_BYTES);
        let kind = match (number, bytes.get_u8()) {
            (1, END) => FrameKind::Method,
            (2, END) => FrameKind::Header,
            (3, END) => FrameKind::Body,
            (8, END) => FrameKind::Heartbeat,
            (_, END) => return Err(ReplyCode::FrameError.because(format!("frame type {number} is unknown"))),
            _ => return Err(ReplyCode::FrameError.because("a frame does not end with the byte 0xCE")),
        };
        Ok(Some(Self {
            kind,
            channel,
            payload,
        }))
    }
}

/// The properties and the body of a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Content {
    /// Encoded [`Properties`].
    pub properties: Bytes,
    pub body: Bytes,
}

impl Default for Content {
    fn default() -> Self {
        Self {
            properties: Bytes::from_static(&[0, 0]),
            body: Bytes::new(),
        }
    }
}

impl Content {
    /// Decodes the properties. Malformed ones count as none.
    pub fn properties(&self) -> Properties<'_> {
        Properties::parse(&self.properties).unwrap_or_default()
    }

    /// Returns the content without its largest headers, if they exceed the largest frame that a
    /// publisher may send. Strict clients close their connection at such a frame, and would get it
    /// again and again. The other properties fit in any frame.
    pub fn fitted(&self, frame_max: usize) -> Option<Self> {
        let size = HEADER_FRAME_BYTES + self.properties.len();
        if size <= MAX_FRAME_BYTES + OVERHEAD_BYTES {
            return None;
        }
        let properties = self.properties();
        let all = properties.headers?;
        let fixed_bytes = size - all.as_bytes().len() + OMITTED_BYTES;
        let (mut headers, omitted) = all.within(frame_max.saturating_sub(fixed_bytes));
        headers.push(OMITTED_HEADER, Value::Integer(omitted as i64));
        let properties = Properties {
            headers: Some(headers.view()),
            ..properties
        };
        Some(Self {
            properties: properties.encode(),
            body: self.body.clone(),
        })
    }

    /// Returns a copy that keeps no larger buffer alive.
    pub(crate) fn detached(&self) -> Self {
        Self {
            properties: Bytes::copy_from_slice(&self.properties),
            body: Bytes::copy_from_slice(&self.body),
        }
    }
}

/// A method with its content, which is empty if the method has none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Command {
    pub method: Method,
    pub content: Content,
}

/// Joins the frames of one channel. A body is copied only if it spans frames.
#[derive(Debug, Default)]
pub struct Assembler(Expectation);

#[derive(Debug, Default)]
enum Expectation {
    #[default]
    Method,
    Header(Method),
    Body(PartialBody),
}

#[derive(Debug)]
struct PartialBody {
    /// `None` if the body is too large, and is skipped.
    command: Option<Command>,
    received: Vec<u8>,
    missing_bytes: u64,
}

impl Assembler {
    /// Returns the command that this frame completes. A body over `max_body_bytes` gets an error
    /// that closes only the channel, and its frames are then skipped.
    pub fn push(&mut self, frame: Frame, max_body_bytes: usize) -> Result<Option<Command>, Error> {
        let expected = match (mem::take(&mut self.0), frame.kind) {
            (Expectation::Method, FrameKind::Method) => return self.push_method(&frame.payload),
            (Expectation::Header(method), FrameKind::Header) => {
                return self.push_header(method, frame.payload, max_body_bytes);
            }
            (Expectation::Body(body), FrameKind::Body) => return self.push_body(body, frame.payload),
            (Expectation::Method, _) => "a method",
            (Expectation::Header(_), _) => "a content header",
            (Expectation::Body(_), _) => "a content body",
        };
        Err(ReplyCode::UnexpectedFrame.because(format!(
            "expected {expected} on channel {}, but got a frame of type {}; do not share a channel between \
             threads",
            frame.channel, frame.kind as u8
        )))
    }

    /// Returns the memory of a body that is not complete yet.
    pub const fn size_bytes(&self) -> usize {
        match &self.0 {
            Expectation::Body(body) => body.received.len(),
            _ => 0,
        }
    }

    fn push_method(&mut self, payload: &[u8]) -> Result<Option<Command>, Error> {
        let method = Method::decode(payload)?;
        if method.kind().has_content() {
            self.0 = Expectation::Header(method);
            return Ok(None);
        }
        let content = Content::default();
        Ok(Some(Command { method, content }))
    }

    fn push_header(
        &mut self,
        method: Method,
        mut rest: Bytes,
        max_bytes: usize,
    ) -> Result<Option<Command>, Error> {
        let malformed = || ReplyCode::FrameError.because("a content header is malformed, or nests too deep");
        let (Ok(class), Ok(_weight), Ok(missing_bytes)) =
            (rest.try_get_u16(), rest.try_get_u16(), rest.try_get_u64())
        else {
            return Err(malformed());
        };
        if class != BASIC_CLASS {
            let text = format!("expected a content header for class 60, but got one for class {class}");
            return Err(ReplyCode::UnexpectedFrame.because(text));
        }
        Properties::parse(&rest).ok_or_else(malformed)?;
        let content = Content {
            properties: rest,
            body: Bytes::new(),
        };
        let command = Command { method, content };
        if missing_bytes == 0 {
            return Ok(Some(command));
        }
        let fits = missing_bytes <= max_bytes as u64;
        self.0 = Expectation::Body(PartialBody {
            command: fits.then_some(command),
            received: Vec::new(),
            missing_bytes,
        });
        if fits {
            return Ok(None);
        }
        Err(ReplyCode::PreconditionFailed.because(format!(
            "message size {missing_bytes} is larger than configured max size {max_bytes}"
        )))
    }

    fn push_body(&mut self, mut body: PartialBody, mut piece: Bytes) -> Result<Option<Command>, Error> {
        let Some(missing_bytes) = body.missing_bytes.checked_sub(piece.len() as u64) else {
            return Err(ReplyCode::FrameError.because("a body is longer than its content header declares"));
        };
        if missing_bytes > 0 {
            if body.command.is_some() {
                body.received.extend_from_slice(&piece);
            }
            self.0 = Expectation::Body(PartialBody {
                missing_bytes,
                ..body
            });
            return Ok(None);
        }
        if !body.received.is_empty() {
            body.received.extend_from_slice(&piece);
            piece = body.received.into_boxed_slice().into();
        }
        if let Some(command) = &mut body.command {
            command.content.body = piece;
        }
        Ok(body.command)
    }
}
