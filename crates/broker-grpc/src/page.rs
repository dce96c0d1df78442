//! Pagination of list responses.
//!
//! By default, gRPC clients in other languages fail on messages larger than 4 MiB. So a unary
//! response stays below that size, and carries a token for the next page.

use prost::Message;
use tidelog_proto::v1;

/// Size limit of a unary response, in bytes. This is gRPC's default limit for a received message.
pub(super) const MAX_UNARY_RESPONSE_BYTES: usize = 4 * 1024 * 1024;
/// Space reserved in a response for all fields other than the paged list, in bytes. It is enough
/// for any response type, with a margin.
const RESERVED_BYTES: usize = 512 * 1024;
/// Size of the protobuf tag and length prefix of a list entry, in bytes.
const FRAME_BYTES: usize = 6;

/// A page that is being filled.
pub(super) struct Page {
    token: String,
    entries_left: usize,
    bytes_left: usize,
    is_empty: bool,
}

impl Page {
    /// Starts the requested page. If the request has no size, the page takes as many entries as
    /// fit.
    pub(super) fn of(request: Option<v1::PageRequest>) -> Self {
        let request = request.unwrap_or_default();
        Self {
            token: request.token,
            entries_left: match request.size {
                0 => usize::MAX,
                size => size as usize,
            },
            bytes_left: MAX_UNARY_RESPONSE_BYTES - RESERVED_BYTES,
            is_empty: true,
        }
    }

    /// Returns the page token, which is empty for the first page.
    pub(super) fn token(&self) -> &str {
        &self.token
    }

    /// Adds entries until the page is full, and returns true if entries remain. An empty page
    /// accepts one entry of any size.
    pub(super) fn fill<T: Message>(
        &mut self,
        into: &mut Vec<T>,
        entries: impl IntoIterator<Item = T>,
    ) -> bool {
        for entry in entries {
            let bytes = entry.encoded_len() + FRAME_BYTES;
            if !self.is_empty && (self.entries_left == 0 || bytes > self.bytes_left) {
                return true;
            }
            self.is_empty = false;
            self.entries_left = self.entries_left.saturating_sub(1);
            self.bytes_left = self.bytes_left.saturating_sub(bytes);
            into.push(entry);
        }
        false
    }
}

/// Makes a unary response that cannot be paged fit the size limit, by removing details from its
/// errors, last error first. The details removed are the message, the list of offending records and
/// the leader's address (which clients can also get from the metadata). Error codes are kept.
pub(super) fn shorten<'a>(response_bytes: usize, errors: impl DoubleEndedIterator<Item = &'a mut v1::Error>) {
    let mut excess = response_bytes.saturating_sub(MAX_UNARY_RESPONSE_BYTES);
    for error in errors.rev() {
        if excess == 0 {
            return;
        }
        let before = error.encoded_len();
        error.message.clear();
        error.advice = None;
        error.records.clear();
        if let Some(leader) = &mut error.leader {
            leader.address.clear();
        }
        excess = excess.saturating_sub(before - error.encoded_len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(bytes: usize) -> v1::GroupSummary {
        v1::GroupSummary {
            group_id: "g".repeat(bytes),
            ..Default::default()
        }
    }

    fn filled(size: u32, entries: Vec<v1::GroupSummary>) -> (usize, bool) {
        let request = v1::PageRequest {
            size,
            token: String::new(),
        };
        let mut into = Vec::new();
        let more = Page::of(Some(request)).fill(&mut into, entries);
        let answer = v1::ListGroupsResponse {
            groups: into,
            ..Default::default()
        };
        if answer.groups.len() > 1 {
            assert!(answer.encoded_len() < MAX_UNARY_RESPONSE_BYTES);
        }
        (answer.groups.len(), more)
    }

    #[test]
    fn page_ends_when_full() {
        assert_eq!(filled(0, Vec::new()), (0, false));
        assert_eq!(filled(2, vec![summary(1); 3]), (2, true));
        assert_eq!(filled(3, vec![summary(1); 3]), (3, false));
        assert_eq!(filled(0, vec![summary(1000); 3_000]), (3_000, false));
        let (count, more) = filled(0, vec![summary(1000); 10_000]);
        assert!((3_500..4_000).contains(&count) && more, "{count} entries");
        // An oversized entry gets a page to itself, and the following entries are not lost.
        assert_eq!(filled(0, vec![summary(5_000_000), summary(1)]), (1, true));
    }

    #[test]
    fn errors_are_shortened_from_last_until_response_fits() {
        let error = || v1::Error {
            code: 6,
            message: "m".repeat(1000),
            leader: Some(v1::Leader {
                address: "a".repeat(200),
                ..Default::default()
            }),
            records: vec![1_000; 100],
            ..Default::default()
        };
        let answer = |errors: &[v1::Error]| v1::ListOffsetsResponse {
            partitions: errors
                .iter()
                .map(|error| v1::PartitionOffset {
                    error: Some(error.clone()),
                    ..Default::default()
                })
                .collect(),
        };
        let mut errors = vec![error(); 10_000];
        let before = answer(&errors).encoded_len();
        assert!(before > MAX_UNARY_RESPONSE_BYTES);
        shorten(before, errors.iter_mut());
        assert!(answer(&errors).encoded_len() <= MAX_UNARY_RESPONSE_BYTES);
        assert_eq!(errors[0], error());
        assert_eq!(errors[9_999].message, "");
        assert!(errors.iter().all(|error| error.code == 6));
        let mut few = vec![error(); 10];
        shorten(answer(&few).encoded_len(), few.iter_mut());
        assert_eq!(few, vec![error(); 10]);
    }
}
