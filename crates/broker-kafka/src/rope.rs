//! A sequence of byte chunks that is written as one buffer.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::{Buf, Bytes};

/// A `Buf` over several chunks, none of which is copied.
pub(crate) struct Rope {
    pieces: VecDeque<Bytes>,
    remaining: usize,
}

impl Rope {
    pub(crate) fn new(pieces: Vec<Bytes>) -> Self {
        Self {
            remaining: pieces.iter().map(Bytes::len).sum(),
            pieces: pieces.into(),
        }
    }
}

impl Buf for Rope {
    fn remaining(&self) -> usize {
        self.remaining
    }

    fn chunk(&self) -> &[u8] {
        let mut pieces = self.pieces.iter();
        pieces.find(|piece| !piece.is_empty()).map_or(&[], Bytes::as_ref)
    }

    /// Drops the chunks that have been written.
    fn advance(&mut self, mut count: usize) {
        self.remaining = self
            .remaining
            .checked_sub(count)
            .expect("the count does not exceed the remaining bytes");
        while let Some(first) = self.pieces.front_mut() {
            if first.len() > count {
                first.advance(count);
                return;
            }
            count -= first.len();
            self.pieces.pop_front();
        }
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let pieces = self.pieces.iter().filter(|piece| !piece.is_empty());
        let filled = slices.iter_mut().zip(pieces);
        filled.map(|(slice, piece)| *slice = IoSlice::new(piece)).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_as_one_buffer_at_any_step_size() {
        let pieces = ["ab", "", "cde", "", "f", ""].map(|piece| Bytes::from_static(piece.as_bytes()));
        for step in 1..=6 {
            let mut rope = Rope::new(pieces.to_vec());
            let mut read: Vec<u8> = Vec::new();
            while rope.has_remaining() {
                let mut slices = [IoSlice::new(&[]); 2];
                let count = rope.chunks_vectored(&mut slices);
                let there: Vec<u8> = slices[..count].iter().flat_map(|slice| slice.to_vec()).collect();
                let taken = step.min(there.len());
                assert_eq!(rope.chunk()[0], there[0]);
                read.extend(&there[..taken]);
                rope.advance(taken);
            }
            assert_eq!(read, b"abcdef");
            assert!(rope.chunk().is_empty());
        }
    }
}
