//! Reads byte ranges of log files, from any thread.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use rustix::buffer::spare_capacity;
use rustix::fs::{Advice, fadvise};

/// Maximum gap between two extents that are fetched with a single read, in bytes. This is enough to
/// skip the end of one frame and the header of the next.
const MAX_GAP_BYTES: u32 = 1024;

/// Fault injection for tests: every read of these files fails with an I/O error.
#[cfg(test)]
pub(crate) static BAD_FILES: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

/// A byte range of one log file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Extent {
    pub(crate) file: u32,
    pub(crate) offset: u32,
    pub(crate) bytes: u32,
}

/// Reads the log files of a folder, and keeps a few of them open.
pub(crate) struct FileReader {
    folder: PathBuf,
    max_open: usize,
    /// Open files, most recently used first.
    open: Mutex<VecDeque<(u32, Arc<File>)>>,
    pin: Mutex<Pin>,
}

/// Keeps log files from being deleted. A reader holds it from before its index lookup until it has
/// read the referenced batches.
#[derive(Clone, Default)]
pub(crate) struct Pin(Arc<()>);

impl Extent {
    fn end(self) -> u64 {
        u64::from(self.offset) + u64::from(self.bytes)
    }

    /// Returns an extent that covers this extent and `next`, if `next` follows closely.
    fn joined(self, next: Self) -> Option<Self> {
        let gap = u64::from(next.offset).checked_sub(self.end())?;
        let bytes = u32::try_from(next.end() - u64::from(self.offset)).ok()?;
        (next.file == self.file && gap <= MAX_GAP_BYTES.into()).then_some(Self { bytes, ..self })
    }
}

impl Pin {
    /// True if no other clone of this pin exists.
    pub(crate) fn is_last(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }
}

impl FileReader {
    pub(crate) fn new(folder: PathBuf, max_open: usize) -> Self {
        Self {
            folder,
            max_open,
            open: Mutex::default(),
            pin: Mutex::default(),
        }
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    pub(crate) fn pin(&self) -> Pin {
        self.pin.lock().clone()
    }

    /// Gives later readers a new pin, and returns the old pin. `Pin::is_last` becomes true for the
    /// old pin once all earlier readers are done.
    pub(crate) fn renew_pin(&self) -> Pin {
        std::mem::take(&mut self.pin.lock())
    }

    /// Reads an extent. A missing file gives [`ErrorKind::NotFound`], and a short file
    /// [`ErrorKind::UnexpectedEof`].
    pub(crate) fn read(&self, extent: Extent) -> io::Result<Bytes> {
        #[cfg(test)]
        if BAD_FILES.lock().contains(&super::path(&self.folder, extent.file)) {
            return Err(rustix::io::Errno::IO.into());
        }
        let file = self.file(extent.file)?;
        let wanted = extent.bytes as usize;
        let mut bytes = Vec::with_capacity(wanted);
        while bytes.len() < wanted {
            let at = u64::from(extent.offset) + bytes.len() as u64;
            match rustix::io::pread(&*file, spare_capacity(&mut bytes), at) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(_) | Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        bytes.truncate(wanted);
        Ok(bytes.into())
    }

    /// Reads adjacent extents together, and starts readahead for all ranges before it waits for the
    /// first.
    pub(crate) fn read_all(&self, extents: &[Extent]) -> Vec<io::Result<Bytes>> {
        let mut stretches: Vec<(Extent, usize)> = Vec::new();
        for &extent in extents {
            if let Some((stretch, count)) = stretches.last_mut()
                && let Some(joined) = stretch.joined(extent)
            {
                (*stretch, *count) = (joined, *count + 1);
            } else {
                stretches.push((extent, 1));
            }
        }
        if stretches.len() > 1 {
            for (stretch, _) in &stretches {
                self.will_need(*stretch);
            }
        }
        let mut read = Vec::with_capacity(extents.len());
        for (stretch, count) in stretches {
            let parts = extents[read.len()..][..count].iter();
            match self.read(stretch) {
                Ok(bytes) => read.extend(parts.map(|part| {
                    let from = (part.offset - stretch.offset) as usize;
                    Ok(bytes.slice(from..from + part.bytes as usize))
                })),
                // The combined read failed. Read the extents one by one, because some may still be
                // readable.
                Err(_) => read.extend(parts.map(|part| self.read(*part))),
            }
        }
        read
    }

    /// Deletes a file that no reader needs any more.
    pub(crate) fn delete(&self, number: u32) -> io::Result<()> {
        self.open.lock().retain(|(open, _)| *open != number);
        std::fs::remove_file(super::path(&self.folder, number))
    }

    fn will_need(&self, extent: Extent) {
        // This is only a hint. The read itself reports any error.
        if let Ok(file) = self.file(extent.file) {
            let length = NonZeroU64::new(extent.bytes.into());
            let _ = fadvise(&*file, extent.offset.into(), length, Advice::WillNeed);
        }
    }

    fn file(&self, number: u32) -> io::Result<Arc<File>> {
        let known = {
            let open = self.open.lock();
            let found = open.iter().find(|(open, _)| *open == number);
            found.map(|(_, file)| Arc::clone(file))
        };
        let file = match known {
            Some(file) => file,
            None => Arc::new(File::open(super::path(&self.folder, number))?),
        };
        let mut open = self.open.lock();
        open.retain(|(open, _)| *open != number);
        open.push_front((number, Arc::clone(&file)));
        open.truncate(self.max_open);
        Ok(file)
    }
}
