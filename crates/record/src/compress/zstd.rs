//! zstd at its default level.

use std::io::{self, BufRead, Read, Write};

use zstd::stream::read::Decoder;
use zstd::stream::write::Encoder;

/// zstd's default level, and Kafka's.
const LEVEL: i32 = 3;
/// Base-2 logarithm of the largest window accepted when decoding. zstd's highest compression level
/// uses this window size. It limits the decoder's memory to 128 MiB, and the decoder touches only
/// as much of that as the payload fills.
const MAX_WINDOW_LOG: u32 = 27;

pub(super) fn compress(payload: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
    let mut encoder = Encoder::new(out, LEVEL)?;
    encoder.set_pledged_src_size(Some(payload.len() as u64))?;
    encoder.include_contentsize(true)?;
    encoder.write_all(payload)?;
    encoder.finish()?;
    Ok(())
}

pub(super) fn reader<'a, R: BufRead + 'a>(payload: R) -> io::Result<impl Read + use<'a, R>> {
    let mut decoder = Decoder::with_buffer(payload)?;
    decoder.window_log_max(MAX_WINDOW_LOG)?;
    Ok(decoder)
}
