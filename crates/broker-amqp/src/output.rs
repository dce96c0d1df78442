//! The unsent frames of a connection.
//!
//! Unread deliveries stop further deliveries, and only unread replies stop the input. So a client
//! that publishes or acknowledges without reading meanwhile cannot deadlock with the broker.

use std::collections::VecDeque;

use bytes::Buf;
use tidelog_amqp::{Content, Method, Writer};

/// Consumers ask for messages only below this size.
const ROOM_BYTES: usize = 512 * 1024;
/// Above this size, messages that consumers have asked for go back to their queue.
const FULL_BYTES: usize = 4 * 1024 * 1024;
const MAX_REPLY_BYTES: usize = 2 * 1024 * 1024;

pub(crate) struct Output {
    pub(crate) writer: Writer,
    /// True if further frames are dropped.
    pub(crate) is_closed: bool,
    /// The number of bytes that the socket has taken.
    sent_bytes: u64,
    /// The size of all frames but deliveries, since there was last room.
    reply_bytes: usize,
    frame_max: usize,
    /// The leases of unsent messages, each with the end of its frames.
    leases: VecDeque<(u64, Box<dyn Send>)>,
    /// While a timer runs for the leases: the end of the frames at its start.
    timed_end: Option<u64>,
}

impl Output {
    pub(crate) fn new(frame_max: usize) -> Self {
        Self {
            writer: Writer::new(frame_max),
            is_closed: false,
            sent_bytes: 0,
            reply_bytes: 0,
            frame_max,
            leases: VecDeque::new(),
            timed_end: None,
        }
    }

    pub(crate) fn heartbeat(&mut self) {
        self.push(false, Writer::heartbeat);
    }

    pub(crate) fn method(&mut self, channel: u16, method: &Method) {
        self.push(true, |writer| writer.method(channel, method));
    }

    pub(crate) fn message(&mut self, channel: u16, method: &Method, content: &Content) {
        let is_reply = !matches!(method, Method::BasicDeliver(_));
        let fitted = content.fitted(self.frame_max);
        let content = fitted.as_ref().unwrap_or(content);
        self.push(is_reply, |writer| writer.message(channel, method, content));
    }

    /// Keeps a lease until all frames so far are sent.
    pub(crate) fn keep_until_sent(&mut self, lease: impl Send + 'static) {
        if self.unsent_bytes() > 0 {
            self.leases.push_back((self.end(), Box::new(lease)));
        }
    }

    /// True if the caller must start a timer, and call [`Self::end_timed_leases`] at its end.
    pub(crate) fn starts_timer(&mut self) -> bool {
        let is_due = self.timed_end.is_none() && !self.leases.is_empty();
        if is_due {
            self.timed_end = Some(self.end());
        }
        is_due
    }

    /// Ends all leases if frames from before the timer are still unsent.
    pub(crate) fn end_timed_leases(&mut self) {
        if self.timed_end.take().is_some_and(|end| end > self.sent_bytes) {
            self.leases.clear();
        }
    }

    /// Records that the socket has taken bytes from the writer.
    pub(crate) fn note_sent(&mut self, bytes: usize) {
        self.sent_bytes += bytes as u64;
        while self
            .leases
            .pop_front_if(|(end, _)| *end <= self.sent_bytes)
            .is_some()
        {}
        if self.has_room() {
            self.reply_bytes = 0;
        }
    }

    /// Drops all frames, because the socket is closed.
    pub(crate) fn discard(&mut self) {
        self.is_closed = true;
        let unsent_bytes = self.unsent_bytes();
        self.writer.advance(unsent_bytes);
        self.leases.clear();
    }

    pub(crate) const fn sent_bytes(&self) -> u64 {
        self.sent_bytes
    }

    pub(crate) fn unsent_bytes(&self) -> usize {
        self.writer.remaining()
    }

    /// Returns the value that `sent_bytes` has once all frames so far are sent.
    pub(crate) fn end(&self) -> u64 {
        self.sent_bytes + self.unsent_bytes() as u64
    }

    pub(crate) fn has_room(&self) -> bool {
        self.unsent_bytes() < ROOM_BYTES
    }

    pub(crate) fn is_full(&self) -> bool {
        self.unsent_bytes() > FULL_BYTES
    }

    pub(crate) const fn allows_input(&self) -> bool {
        self.reply_bytes < MAX_REPLY_BYTES
    }

    /// True if replies stop the input, and the socket has taken nothing since it had `sent_bytes`.
    pub(crate) const fn is_stalled_since(&self, sent_bytes: u64) -> bool {
        !self.allows_input() && self.sent_bytes == sent_bytes
    }

    fn push(&mut self, is_reply: bool, write: impl FnOnce(&mut Writer)) {
        if self.is_closed {
            return;
        }
        let before = self.unsent_bytes();
        write(&mut self.writer);
        if is_reply {
            self.reply_bytes += self.unsent_bytes() - before;
        }
    }
}

#[cfg(test)]
mod tests {
    use tidelog_amqp::frame::OMITTED_HEADER;
    use tidelog_amqp::limits::{MAX_FRAME_BYTES, MIN_FRAME_BYTES};
    use tidelog_amqp::method::{Deliver, Return};
    use tidelog_amqp::{Assembler, Frame, Properties, Table, Value};

    use super::*;

    #[test]
    fn lease_ends_with_the_last_byte_before_it() {
        let (mut output, lease) = (Output::new(4096), std::sync::Arc::new(()));
        let held = std::sync::Arc::downgrade(&lease);
        output.heartbeat();
        output.keep_until_sent(lease);
        output.heartbeat();
        let counts = [7, 1].map(|bytes| {
            output.note_sent(bytes);
            held.strong_count()
        });
        assert_eq!(counts, [1, 0]);
    }

    #[test]
    fn lease_ends_after_a_whole_timer_without_its_frames_sent() {
        let (mut output, lease) = (Output::new(4096), std::sync::Arc::new(()));
        let held = std::sync::Arc::downgrade(&lease);
        output.heartbeat();
        output.keep_until_sent(());
        assert!(output.starts_timer() && !output.starts_timer());
        output.heartbeat();
        output.keep_until_sent(lease);
        output.writer.advance(8);
        output.note_sent(8);
        for expected in [(1, true), (0, false)] {
            output.end_timed_leases();
            assert_eq!((held.strong_count(), output.starts_timer()), expected);
        }
    }

    #[test]
    fn large_reply_stalls_only_while_the_socket_takes_nothing() {
        let content = Content {
            body: vec![0_u8; FULL_BYTES].into(),
            ..Content::default()
        };
        let mut output = Output::new(MAX_FRAME_BYTES);
        assert!(!output.is_stalled_since(0));
        output.message(1, &Method::BasicReturn(Return::default()), &content);
        output.writer.advance(1);
        output.note_sent(1);
        assert!(!output.is_stalled_since(0) && output.is_stalled_since(1));
    }

    #[test]
    fn unread_replies_stop_the_input_and_deliveries_do_not() {
        let content = Content {
            body: vec![0_u8; FULL_BYTES].into(),
            ..Content::default()
        };
        let mut output = Output::new(MAX_FRAME_BYTES);
        output.message(1, &Method::BasicDeliver(Deliver::default()), &content);
        assert!(output.is_full() && output.allows_input());
        output.message(1, &Method::BasicReturn(Return::default()), &content);
        assert!(!output.allows_input());
        let bytes = output.unsent_bytes();
        output.writer.advance(bytes);
        output.note_sent(bytes);
        assert!(output.has_room() && output.allows_input());
    }

    #[test]
    fn delivery_lacks_only_headers_that_no_publisher_can_send() {
        for (size, fits) in [
            (4046, true),
            (MAX_FRAME_BYTES - 100, true),
            (MAX_FRAME_BYTES, false),
        ] {
            let large = "x".repeat(size);
            let (first, last) = (("a", Value::from("one")), ("c", Value::from("2")));
            let all = Table::from_iter([first, ("b", large.as_str().into()), last]);
            let rest = Table::from_iter([first, last, (OMITTED_HEADER, Value::Integer(1))]);
            let properties = Properties {
                headers: Some(all.view()),
                ..Properties::default()
            };
            let content = Content {
                properties: properties.encode(),
                body: "body".into(),
            };
            let mut output = Output::new(MIN_FRAME_BYTES);
            output.message(1, &Method::BasicDeliver(Deliver::default()), &content);
            let unsent_bytes = output.unsent_bytes();
            let mut bytes = output.writer.copy_to_bytes(unsent_bytes);
            let (mut assembler, mut command) = (Assembler::default(), None);
            while let Some(frame) = Frame::take(&mut bytes, 2 * MAX_FRAME_BYTES).unwrap() {
                command = assembler.push(frame, usize::MAX).unwrap();
            }
            let (sent, expected) = (command.unwrap().content, if fits { all } else { rest });
            assert_eq!(sent.properties().headers, Some(expected.view()));
            assert_eq!(sent.body, content.body);
        }
    }
}
