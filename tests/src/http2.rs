//! A minimal HTTP/2 client for sending frames that no client library would send.

use std::time::Duration;

use anyhow::{Context, Result};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// `:method POST`, `:scheme http`, `:path /`, each from HPACK's static table.
pub const POST_TO_ROOT: [u8; 3] = [0x83, 0x86, 0x84];

const DATA: u8 = 0;
/// Frame types (RFC 9113, 6).
pub const HEADERS: u8 = 1;
pub const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
pub const GOAWAY: u8 = 7;
pub const WINDOW_UPDATE: u8 = 8;
pub const CONTINUATION: u8 = 9;

/// Flags of frames.
pub const END_STREAM: u8 = 1;
pub const END_HEADERS: u8 = 4;
const ACK: u8 = 1;

/// Error codes of GOAWAY and RST_STREAM.
pub const NO_ERROR: u32 = 0;
pub const PROTOCOL_ERROR: u32 = 1;
/// The peer generates excessive load.
pub const ENHANCE_YOUR_CALM: u32 = 11;

/// A received frame.
#[derive(Debug, Clone)]
pub struct Frame {
    pub kind: u8,
    pub flags: u8,
    pub stream: u32,
    pub payload: Vec<u8>,
}

impl Frame {
    /// Returns the error code or increment in a GOAWAY, RST_STREAM or WINDOW_UPDATE; 0 if the frame
    /// is too short.
    pub fn number(&self) -> u32 {
        let at = if self.kind == GOAWAY { 4 } else { 0 };
        let bytes = self.payload.get(at..).and_then(|rest| rest.first_chunk());
        bytes.copied().map_or(0, u32::from_be_bytes)
    }
}

/// The contents of the GOAWAY that ended a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GoAway {
    pub reason: u32,
    /// The frame's debug text.
    pub text: String,
}

/// A connection on which any frame can be sent.
pub struct RawConnection {
    io: TcpStream,
    /// The connection's remaining flow-control window, in bytes.
    window: usize,
}

impl RawConnection {
    /// Connects, and sends the client preface.
    pub async fn connect(address: &str) -> Result<Self> {
        let io = TcpStream::connect(address).await.context("connecting")?;
        Self::on(io).await
    }

    /// Sends the client preface on an established connection.
    pub async fn on(mut io: TcpStream) -> Result<Self> {
        io.write_all(&preface_with(&[])).await?;
        Ok(Self { io, window: 65_535 })
    }

    /// Sends raw bytes. Returns false if the broker has closed the connection.
    pub async fn send(&mut self, bytes: &[u8]) -> bool {
        self.io.write_all(bytes).await.is_ok()
    }

    /// Sends a DATA frame once the flow-control window allows it. Returns false if the broker
    /// closes the connection first.
    pub async fn send_data(&mut self, stream: u32, data: &[u8]) -> bool {
        while self.window < data.len() {
            match self.next().await {
                Some(frame) if frame.kind != GOAWAY => {}
                _ => return false,
            }
        }
        self.window -= data.len();
        self.send(&frame(DATA, 0, stream, data)).await
    }

    /// Returns the next frame, or `None` at the end of the connection. Acknowledges settings and
    /// pings.
    pub async fn next(&mut self) -> Option<Frame> {
        loop {
            let mut head = [0; 9];
            self.io.read_exact(&mut head).await.ok()?;
            let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
            let mut payload = vec![0; length as usize];
            self.io.read_exact(&mut payload).await.ok()?;
            let [kind, flags] = [head[3], head[4]];
            if matches!(kind, SETTINGS | PING) {
                if flags & ACK == 0 {
                    let payload = if kind == PING { &payload[..] } else { &[] };
                    self.send(&frame(kind, ACK, 0, payload)).await;
                }
                continue;
            }
            let frame = Frame {
                kind,
                flags,
                stream: u32::from_be_bytes([head[5] & 0x7f, head[6], head[7], head[8]]),
                payload,
            };
            if (frame.kind, frame.stream) == (WINDOW_UPDATE, 0) {
                self.window += frame.number() as usize;
            }
            return Some(frame);
        }
    }

    /// Reads until the connection ends, and returns the last GOAWAY.
    pub async fn read_goaway(&mut self, deadline: Duration) -> Result<GoAway> {
        let reading = async {
            let mut last = None;
            while let Some(frame) = self.next().await {
                if frame.kind == GOAWAY {
                    last = Some(frame);
                }
            }
            last
        };
        let last = tokio::time::timeout(deadline, reading).await;
        let last = last.context("the broker keeps the connection")?;
        let last = last.context("the connection ended without GOAWAY")?;
        let text = last.payload.get(8..).unwrap_or_default();
        Ok(GoAway {
            reason: last.number(),
            text: String::from_utf8_lossy(text).into_owned(),
        })
    }
}

/// Returns the client preface followed by `frames`.
pub fn preface_with(frames: &[u8]) -> Vec<u8> {
    [PREFACE, &frame(SETTINGS, 0, 0, &[]), frames].concat()
}

/// Encodes a frame.
///
/// # Panics
///
/// If the payload exceeds the maximum frame size.
pub fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("a frame has less than 16 MiB");
    let [0, length @ ..] = length.to_be_bytes() else {
        panic!("a frame has less than 16 MiB");
    };
    let mut bytes = [&length[..], &[kind, flags]].concat();
    bytes.extend(stream.to_be_bytes());
    bytes.extend(payload);
    bytes
}

/// Encodes a header that is not added to the HPACK table.
pub fn header(name: &str, value: &str) -> Vec<u8> {
    literal(0, name, value)
}

/// Encodes a header that the receiver adds to its HPACK table as the newest entry ([`NEWEST`]).
pub fn kept_header(name: &str, value: &str) -> Vec<u8> {
    literal(0x40, name, value)
}

/// An HPACK reference to the newest table entry.
pub const NEWEST: u8 = 0x80 + 62;

fn literal(kind: u8, name: &str, value: &str) -> Vec<u8> {
    let text = |text: &str| {
        let mut bytes = number(text.len(), 7, 0);
        bytes.extend(text.as_bytes());
        bytes
    };
    [vec![kind], text(name), text(value)].concat()
}

/// Encodes the request headers of a gRPC call to `path`.
pub fn call(path: &str) -> Vec<u8> {
    [
        &POST_TO_ROOT[..2],
        &header(":path", path),
        &header("content-type", "application/grpc"),
        &header("te", "trailers"),
    ]
    .concat()
}

/// Encodes an HPACK integer (RFC 7541, 5.1). `before` holds the bits in front of the prefix.
fn number(number: usize, prefix: u32, before: u8) -> Vec<u8> {
    let max = (1 << prefix) - 1;
    if number < max {
        return vec![before | number as u8];
    }
    let mut bytes = vec![before | max as u8];
    let mut rest = number - max;
    while rest >= 128 {
        bytes.push((rest % 128) as u8 | 128);
        rest /= 128;
    }
    bytes.push(rest as u8);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_matches_specifications() {
        let ping = frame(PING, ACK, 0, &[7; 8]);
        assert_eq!(ping, [0, 0, 8, 6, 1, 0, 0, 0, 0, 7, 7, 7, 7, 7, 7, 7, 7]);
        // RFC 7541, C.1.
        assert_eq!(number(10, 5, 0), [10]);
        assert_eq!(number(1337, 5, 0), [31, 154, 10]);
        // RFC 7541, C.2.1.
        let custom = kept_header("custom-key", "custom-header");
        assert_eq!(custom, b"\x40\x0acustom-key\x0dcustom-header");
    }
}
