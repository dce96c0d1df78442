//! Standard streams that cannot be written to.

use std::fs::File;
use std::io::{PipeReader, PipeWriter, Write};
use std::process::Stdio;

use anyhow::Result;

/// Returns a full pipe. It stays open as long as the reader is kept.
pub fn full_pipe() -> Result<(PipeReader, PipeWriter)> {
    let (reader, writer) = std::io::pipe()?;
    rustix::io::ioctl_fionbio(&writer, true)?;
    while (&writer).write(&[b'x'; 64]).is_ok() {}
    while (&writer).write(b"x").is_ok() {}
    rustix::io::ioctl_fionbio(&writer, false)?;
    Ok((reader, writer))
}

/// Returns a pipe whose read end is closed.
pub fn closed_pipe() -> Result<Stdio> {
    let (reader, writer) = std::io::pipe()?;
    drop(reader);
    Ok(writer.into())
}

/// Returns a stream that fails like a full disk.
pub fn full_disk() -> Result<Stdio> {
    Ok(File::options().write(true).open("/dev/full")?.into())
}
