//! The streams on which followers fetch from a partition. The partition notifies these streams of
//! its progress.
//!
//! A follower may briefly have several streams, of which all but the newest are about to end. A
//! leader process that resumes after a pause may read these streams in any order, so it cannot tell
//! which is the newest. Each stream is therefore tracked separately until it ends.

/// The streams of one partition's followers. `S` identifies a stream.
#[derive(Debug)]
pub struct Subscriptions<S> {
    streams: Vec<Subscription<S>>,
}

#[derive(Debug)]
struct Subscription<S> {
    stream: S,
    /// True if this stream has a fetch waiting at the partition.
    is_waiting: bool,
}

impl<S> Default for Subscriptions<S> {
    fn default() -> Self {
        Self { streams: Vec::new() }
    }
}

impl<S: PartialEq> Subscriptions<S> {
    /// Records a fetch on a stream. `is_waiting` is true if the fetch has to wait for data. Also
    /// removes the streams that have ended, which are those for which `lasts` returns false.
    pub fn fetched(&mut self, stream: S, is_waiting: bool, lasts: impl Fn(&S) -> bool) {
        self.streams.retain(|known| lasts(&known.stream));
        match self.streams.iter_mut().find(|known| known.stream == stream) {
            Some(known) => known.is_waiting = is_waiting,
            None => self.streams.push(Subscription { stream, is_waiting }),
        }
    }

    /// Returns the streams that have a waiting fetch, and clears their flags. Call this when new
    /// data is available.
    pub fn take_waiting(&mut self) -> impl Iterator<Item = &S> {
        let streams = self.streams.iter_mut();
        streams.filter_map(|known| std::mem::take(&mut known.is_waiting).then_some(&known.stream))
    }

    /// Returns all streams that have fetched from this partition.
    pub fn streams(&self) -> impl Iterator<Item = &S> {
        self.streams.iter().map(|known| &known.stream)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_fetch_wakes_once_despite_older_stream() {
        let mut subscriptions = Subscriptions::default();
        subscriptions.fetched("new", true, |_| true);
        subscriptions.fetched("old", true, |_| true);
        subscriptions.fetched("old", false, |_| true);
        assert_eq!(subscriptions.take_waiting().collect::<Vec<_>>(), [&"new"]);
        assert_eq!(subscriptions.take_waiting().next(), None);
        subscriptions.fetched("new", true, |stream| *stream != "old");
        assert_eq!(subscriptions.streams().collect::<Vec<_>>(), [&"new"]);
    }
}
