//! Tests that scanning a truncated or damaged log either returns a prefix of its frames or reports
//! damage.

use std::sync::Arc;

use bytes::Bytes;
use tidelog_types::DirectoryId;
use uuid::Uuid;

use super::headers::{FileHeader, FrameHeader, Section};
use super::*;

const DIRECTORY: DirectoryId = DirectoryId(Uuid::from_u128(7));
const FIRST: Position = Position::first_in(1, 1);
const FRAMES: u64 = 7;
/// Frames 1 to 3 fill the first file.
const FILE_BYTES: u64 = 200;
/// The test syncs after this frame, so the headers of the two later frames prove that it was
/// durable.
const PROVEN: u64 = 5;

fn batch(frame: u64) -> Bytes {
    vec![frame as u8; 9 + frame as usize].into()
}

fn changes(frame: u64) -> Vec<u8> {
    vec![0x80 + frame as u8; 5]
}

fn appender(folder: &Path, next: Position, file_bytes: u64) -> Appender {
    Appender::create(folder, DIRECTORY, next, file_bytes, Arc::default()).unwrap()
}

/// A log of two files, with the position of each frame. The last position is the end.
struct Log {
    folder: tempfile::TempDir,
    positions: Vec<Position>,
}

impl Log {
    fn write() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut appender = appender(folder.path(), FIRST, FILE_BYTES);
        let mut positions = Vec::new();
        for frame in 1..=FRAMES {
            // Skip `prepare` after frame 4, so that the log rolls only once and stays in the second
            // file.
            let at = if frame <= 4 {
                appender.prepare().unwrap()
            } else {
                appender.syncer().end()
            };
            positions.push(at);
            appender.append(&[batch(frame)], &changes(frame)).unwrap();
            if frame == PROVEN {
                appender.syncer().sync().unwrap();
            }
        }
        positions.push(appender.syncer().end());
        assert_eq!(list(folder.path()).unwrap(), [1, 2]);
        Self { folder, positions }
    }

    fn scan(&self, marked: u64) -> Scan {
        Scan::of(self.folder.path(), DIRECTORY, FIRST, marked).unwrap()
    }

    /// Returns the last frame that a scan finds, or `None` if it reports damage. Checks that the
    /// frames are a prefix.
    fn last_frame(&self, marked: u64) -> Option<u64> {
        let scan = self.scan(marked);
        let reader = FileReader::new(self.folder.path().to_owned(), 2);
        let mut last = 1;
        for (at, extent) in scan.later_frames() {
            last += 1;
            assert_eq!(at, self.positions[last as usize - 1]);
            assert_eq!(reader.read(extent).unwrap(), changes(last));
        }
        scan.damage().is_none().then_some(last)
    }

    /// Returns the frame that contains a byte, and the byte's offset within it. Returns `None` in a
    /// file header.
    fn frame_at(&self, file: u32, offset: u32) -> Option<(u64, usize)> {
        let frames = self.positions[..FRAMES as usize].iter();
        let at = frames.rev().find(|at| at.file == file && at.offset <= offset)?;
        Some((at.frame, (offset - at.offset) as usize))
    }

    fn bytes(&self, file: u32) -> Vec<u8> {
        std::fs::read(path(self.folder.path(), file)).unwrap()
    }

    fn put(&self, file: u32, bytes: &[u8]) {
        // Overwrite in place, because a filesystem may sync a file that is truncated and rewritten.
        let open = File::options().write(true).open(path(self.folder.path(), file));
        let open = open.unwrap();
        std::os::unix::fs::FileExt::write_all_at(&open, bytes, 0).unwrap();
        open.set_len(bytes.len() as u64).unwrap();
    }
}

/// Returns the ends of a frame's batch and of its changes, relative to the frame.
fn ends(frame: u64) -> (usize, usize) {
    let batch_end = headers::FRAME_HEADER_BYTES + batch(frame).len();
    (batch_end, batch_end + changes(frame).len())
}

#[test]
fn truncation_at_any_byte_gives_prefix_or_refusal() {
    let log = Log::write();
    for file in [1, 2] {
        let whole = log.bytes(file);
        for length in 0..whole.len() {
            // A power loss leaves zeros if the file was preallocated, else a shorter file.
            for zeros in [0, whole.len() - length] {
                log.put(file, &[&whole[..length], &vec![0; zeros]].concat());
                let last = match log.frame_at(file, length as u32) {
                    Some((frame, within)) if within >= ends(frame).1 => Some(frame),
                    Some((frame, _)) => Some(frame - 1),
                    // The file header is synced before the file grows, so a longer file with a bad
                    // header counts as damaged.
                    None if zeros > 0 && log.bytes(file)[..48] != whole[..48] => None,
                    None => Some(if file == 1 { 0 } else { 3 }),
                };
                let expected = match file {
                    1 => (last == Some(3)).then_some(FRAMES),
                    _ => last,
                };
                let case = format!("file {file} cut at {length}, {zeros} zeros");
                assert_eq!(log.last_frame(0), expected, "{case}");
                let whole_log = expected.filter(|last| *last == FRAMES);
                assert_eq!(log.last_frame(FRAMES), whole_log, "{case}, all marked");
            }
        }
        log.put(file, &whole);
    }
}

#[test]
fn any_flipped_bit_gives_prefix_or_refusal() {
    let log = Log::write();
    for file in [1, 2] {
        let mut bytes = log.bytes(file);
        for bit in 0..bytes.len() * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            log.put(file, &bytes);
            bytes[bit / 8] ^= 1 << (bit % 8);
            for (marked, durable) in [(0, PROVEN), (FRAMES, FRAMES)] {
                let expected = log.frame_at(file, (bit / 8) as u32).and_then(|(frame, within)| {
                    let (batch_end, changes_end) = ends(frame);
                    let is_batch = (headers::FRAME_HEADER_BYTES..batch_end).contains(&within);
                    match (frame <= durable, is_batch) {
                        _ if within >= changes_end => Some(FRAMES),
                        // The damage is detected when the batch is read.
                        (true, true) => Some(FRAMES),
                        (true, false) => None,
                        (false, _) => Some(frame - 1),
                    }
                });
                assert_eq!(log.last_frame(marked), expected, "file {file}, bit {bit}");
            }
        }
        log.put(file, &bytes);
    }
}

#[test]
fn repaired_log_continues_after_last_intact_frame() {
    let log = Log::write();
    let mut bytes = log.bytes(2);
    // Frame 7 reached the disk, and the batch of frame 6 did not.
    bytes[log.positions[5].batches_offset() as usize] ^= 1;
    log.put(2, &bytes);
    std::fs::write(path(log.folder.path(), 3), b"tide").unwrap();
    let next = log.scan(0).repair().unwrap();
    assert_eq!(next, Position::first_in(3, 6));
    let mut appender = appender(log.folder.path(), next, FILE_BYTES);
    appender.append(&[], b"new").unwrap();
    let scan = log.scan(6);
    assert_eq!(scan.damage(), None);
    assert_eq!(scan.later_frames().last().map(|(at, _)| at), Some(next));
}

#[test]
fn missing_and_foreign_files_are_named() {
    let log = Log::write();
    let other = DirectoryId(Uuid::from_u128(8));
    let foreign = Scan::of(log.folder.path(), other, FIRST, 0).unwrap();
    assert_eq!(
        foreign.damage(),
        Some("the file 00000001.log was renamed, or copied from another data directory")
    );
    let folder = log.folder.path();
    std::fs::rename(path(folder, 2), path(folder, 3)).unwrap();
    assert_eq!(log.scan(0).damage(), Some("00000002.log is missing"));
    std::fs::remove_file(path(folder, 1)).unwrap();
    assert_eq!(log.scan(0).damage(), Some("00000001.log is missing"));
}

#[test]
fn record_resembling_frame_header_is_ignored() {
    let folder = tempfile::tempdir().unwrap();
    let mut appender = appender(folder.path(), FIRST, 4096);
    appender.append(&[], b"first").unwrap();
    let at = appender.prepare().unwrap();
    let empty = Section::of([]).unwrap();
    let forged = FrameHeader {
        frame: 3,
        synced: 2,
        batches: empty,
        changes: empty,
    };
    let forged = Bytes::copy_from_slice(&forged.encode(0, at.batches_offset()));
    appender.append(&[forged], b"second").unwrap();
    let mut bytes = std::fs::read(path(folder.path(), 1)).unwrap();
    bytes[at.offset as usize] = 0;
    std::fs::write(path(folder.path(), 1), bytes).unwrap();
    let scan = Scan::of(folder.path(), DIRECTORY, FIRST, 0).unwrap();
    assert_eq!((scan.damage(), scan.later_frames().count()), (None, 0));
}

#[test]
fn extents_are_read_together_and_fail_independently() {
    let folder = tempfile::tempdir().unwrap();
    let bytes: Vec<u8> = (0..5000_u32).map(|number| number as u8).collect();
    std::fs::write(path(folder.path(), 1), &bytes).unwrap();
    let reader = FileReader::new(folder.path().to_owned(), 1);
    let wanted = [(1, 0, 10), (1, 20, 5), (2, 25, 5), (1, 4990, 5), (1, 4995, 6)];
    let extents = wanted.map(|(file, offset, bytes)| Extent { file, offset, bytes });
    let read = reader.read_all(&extents).into_iter();
    let read: Vec<_> = read.map(|read| read.map_err(|error| error.kind())).collect();
    let part = |range: std::ops::Range<usize>| Ok(Bytes::copy_from_slice(&bytes[range]));
    let (gone, short) = (io::ErrorKind::NotFound, io::ErrorKind::UnexpectedEof);
    assert_eq!(
        read,
        [part(0..10), part(20..25), Err(gone), part(4990..4995), Err(short)]
    );
}

#[test]
fn header_bytes_are_as_released() {
    let file = FileHeader {
        file: 1,
        salt: 2,
        first_frame: 3,
        directory: DIRECTORY,
    };
    let bytes = file.encode();
    assert_eq!(bytes[..24], *b"tidelog1\0\0\0\x01\0\0\0\x02\0\0\0\0\0\0\0\x03");
    assert_eq!(bytes[44..], 0x12be_1d14_u32.to_be_bytes());
    assert_eq!(FileHeader::decode(&bytes), Some(file));
    let frame = FrameHeader {
        frame: 9,
        synced: 8,
        batches: Section { bytes: 1, crc: 2 },
        changes: Section { bytes: 3, crc: 4 },
    };
    let bytes = frame.encode(2, 48);
    assert_eq!(bytes[..4], *b"tfrm");
    assert_eq!(bytes[4..8], 0x74b0_7259_u32.to_be_bytes());
    assert_eq!(
        bytes[8..],
        *b"\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\x08\0\0\0\x01\0\0\0\x02\0\0\0\x03\0\0\0\x04"
    );
    assert_eq!(FrameHeader::decode(&bytes, 2, 48), Some(frame));
    assert_eq!(FrameHeader::decode(&bytes, 2, 56), None, "it was moved");
}
