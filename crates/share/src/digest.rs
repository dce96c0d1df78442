//! A part of a log without its payloads, indexed by the words of subjects and by headers.
//!
//! A leader reads the records once for all queues that have a filter. Each of them then looks only
//! at the records that have its rarest word or header.

use std::ops::Range;

use tidelog_cluster::queue::Filter;
use tidelog_cluster::queue::filter::{MAX_TERM_BYTES, SUBJECT_HEADER, words};
use tidelog_types::Offset;

use crate::labels::{hash, significant};
use crate::scan::Runs;

/// The hash of a word or a header, and the index of a record that has it.
type Occurrence = (u32, u32);

#[derive(Debug)]
pub struct Digest {
    offsets: Range<Offset>,
    records: Vec<Brief>,
    /// For each header, its name in `names` and its value in `values`.
    headers: Vec<(Range<u32>, Option<Range<u32>>)>,
    names: String,
    values: Vec<u8>,
    /// Sorted by [`Digest::finish`].
    occurrences: Vec<Occurrence>,
}

#[derive(Debug)]
struct Brief {
    offset: Offset,
    append_ms: i64,
    size_bytes: u32,
    key: Option<u64>,
    headers: Range<u32>,
}

fn word_term(word: &[u8]) -> u32 {
    (hash(word) >> 16) as u32
}

fn header_term(name: &str, value: &[u8]) -> u32 {
    (hash(name.as_bytes().iter().chain(b"=").chain(value)) >> 16) as u32
}

const fn wide(range: &Range<u32>) -> Range<usize> {
    range.start as usize..range.end as usize
}

impl Digest {
    /// Begins a digest of the records from this offset on.
    pub const fn new(from: Offset) -> Self {
        Self {
            offsets: from..from,
            records: Vec::new(),
            headers: Vec::new(),
            names: String::new(),
            values: Vec::new(),
            occurrences: Vec::new(),
        }
    }

    /// Adds the next record.
    pub fn add<'a>(
        &mut self,
        (offset, append_ms, size_bytes): (Offset, i64, u32),
        key: Option<&[u8]>,
        headers: impl Iterator<Item = (&'a str, Option<&'a [u8]>)>,
    ) {
        let (index, first_header) = (self.records.len() as u32, self.headers.len() as u32);
        for (name, value) in headers.filter(|(name, _)| name.len() <= MAX_TERM_BYTES) {
            let (value, name_at, value_at) = (value.map(significant), self.names.len(), self.values.len());
            self.names.push_str(name);
            self.values.extend_from_slice(value.unwrap_or_default());
            self.headers.push((
                name_at as u32..self.names.len() as u32,
                value.map(|_| value_at as u32..self.values.len() as u32),
            ));
            let words = words(value.filter(|_| name == SUBJECT_HEADER)).map(word_term);
            let terms = words.chain(value.map(|value| header_term(name, value)));
            self.occurrences.extend(terms.map(|term| (term, index)));
        }
        self.records.push(Brief {
            offset,
            append_ms,
            size_bytes,
            key: key.map(hash),
            headers: first_header..self.headers.len() as u32,
        });
        self.offsets.end = offset.next();
    }

    /// Ends the digest. Every record below `until` has been added.
    #[must_use]
    pub fn finish(mut self, until: Offset) -> Self {
        self.offsets.end = self.offsets.end.max(until);
        self.occurrences.sort_unstable();
        self
    }

    pub fn offsets(&self) -> Range<Offset> {
        self.offsets.clone()
    }

    pub const fn size_bytes(&self) -> usize {
        size_of::<Self>()
            + self.records.capacity() * size_of::<Brief>()
            + self.headers.capacity() * size_of::<(Range<u32>, Option<Range<u32>>)>()
            + self.names.capacity()
            + self.values.capacity()
            + self.occurrences.capacity() * size_of::<Occurrence>()
    }

    /// Adds the records that the scan takes. The digest must not begin after the scan's position.
    /// Returns the number of records that had to be looked at.
    pub fn scan(&self, runs: &mut Runs) -> usize {
        let first = self.records.partition_point(|brief| brief.offset < runs.next());
        let mut indexes = match self.candidates(runs.filter()) {
            Some(lists) => lists
                .into_iter()
                .flatten()
                .map(|(_, index)| *index as usize)
                .collect(),
            None => (first..self.records.len()).collect::<Vec<_>>(),
        };
        indexes.retain(|index| *index >= first);
        indexes.sort_unstable();
        for (count, brief) in indexes.iter().map(|index| &self.records[*index]).enumerate() {
            if runs.is_full() {
                return count;
            }
            let headers = self.headers[wide(&brief.headers)].iter().map(|(name, value)| {
                let value = value.as_ref().map(|value| &self.values[wide(value)]);
                (&self.names[wide(name)], value)
            });
            runs.add(
                (brief.offset, brief.append_ms, brief.size_bytes),
                || brief.key,
                headers,
            );
        }
        runs.skip_to(self.offsets.end);
        indexes.len()
    }

    /// Returns lists that together have every matching record, or `None` if any record may match.
    fn candidates(&self, filter: &Filter) -> Option<Vec<&[Occurrence]>> {
        let rarest = |terms: &mut dyn Iterator<Item = u32>| {
            terms
                .map(|term| self.occurrences_of(term))
                .min_by_key(|list| list.len())
        };
        let headers = filter.required_headers().iter();
        let by_header = rarest(&mut headers.map(|(name, value)| header_term(name, value.as_bytes())));
        let by_subject = filter
            .required_words()
            .map(|words| rarest(&mut words.map(|word| word_term(word.as_bytes()))))
            .collect::<Option<Vec<_>>>()
            .filter(|lists| !lists.is_empty());
        let choices = by_subject.into_iter().chain(by_header.map(|list| vec![list]));
        choices.min_by_key(|lists| lists.iter().map(|list| list.len()).sum::<usize>())
    }

    fn occurrences_of(&self, term: u32) -> &[Occurrence] {
        let rest = &self.occurrences[self.occurrences.partition_point(|(own, _)| *own < term)..];
        &rest[..rest.partition_point(|(own, _)| *own == term)]
    }
}
