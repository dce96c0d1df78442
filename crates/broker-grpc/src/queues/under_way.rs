//! The messages that a stream has sent and its worker has not received. The worker does not know
//! their receipts, so on a slow link only the broker can keep their locks.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// It keeps nothing for a worker that never says how many messages it has received.
#[derive(Debug)]
pub(super) struct UnderWay<R> {
    sent: u64,
    is_reported: bool,
    limit: usize,
    /// The newest receipts, each with the time of its next renewal and the interval after that.
    receipts: VecDeque<(R, Instant, Duration)>,
}

impl<R: Copy> UnderWay<R> {
    /// It keeps at most `limit` receipts.
    pub(super) const fn new(limit: usize) -> Self {
        Self {
            sent: 0,
            is_reported: false,
            limit,
            receipts: VecDeque::new(),
        }
    }

    pub(super) fn sent(
        &mut self,
        receipts: impl ExactSizeIterator<Item = R>,
        locked_until: Instant,
        now: Instant,
    ) {
        self.sent += receipts.len() as u64;
        if self.is_reported {
            let interval = locked_until.saturating_duration_since(now) / 3;
            self.receipts
                .extend(receipts.map(|receipt| (receipt, now + interval, interval)));
            self.keep_newest(self.limit);
        }
    }

    /// Forgets the first `count` messages. Returns the later ones that must be renewed now.
    pub(super) fn received(&mut self, count: u64, now: Instant) -> Vec<R> {
        self.is_reported = true;
        self.keep_newest(self.sent.saturating_sub(count) as usize);
        let due = self.receipts.iter_mut().filter(|(_, due, _)| *due <= now);
        due.map(|(receipt, due, interval)| {
            *due = now + *interval;
            *receipt
        })
        .collect()
    }

    fn keep_newest(&mut self, count: usize) {
        self.receipts.drain(..self.receipts.len().saturating_sub(count));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreceived_messages_are_renewed_after_each_third_of_their_lock() {
        let began = Instant::now();
        let at = |seconds| began + Duration::from_secs(seconds);
        let mut under_way = UnderWay::new(3);
        under_way.sent(0..1, at(30), at(0));
        assert_eq!(
            under_way.received(0, at(20)),
            [0; 0],
            "nothing was reported before"
        );
        under_way.sent(1..5, at(50), at(20));
        assert_eq!(under_way.received(0, at(29)), [0; 0]);
        assert_eq!(under_way.received(0, at(30)), [2, 3, 4]);
        assert_eq!(under_way.received(3, at(39)), [0; 0]);
        assert_eq!(under_way.received(3, at(40)), [3, 4]);
        assert_eq!(under_way.received(u64::MAX, at(60)), [0; 0]);
    }
}
