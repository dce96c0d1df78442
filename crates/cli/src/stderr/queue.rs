//! A bounded queue of lines, and the thread that writes them.
//!
//! The `tracing-appender` crate does not fit here. If its queue is full at exit, it prints a
//! message to standard output, which this program uses for records. It also ignores write errors,
//! and can be flushed only at shutdown.

use std::io::{self, Write};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, OnceLock, mpsc};
use std::time::Duration;

/// Capacity of the queue, in bytes.
const MAX_BYTES: usize = 4 * 1024 * 1024;
/// Maximum number of queued lines. It is enforced by charging each line at least [`MAX_BYTES`]
/// divided by this number.
const MAX_LINES: usize = 10_000;
/// Pause before retrying a write that failed with `WouldBlock`.
const PAUSE: Duration = Duration::from_millis(20);

/// A function that formats the "N lines lost" notice, including its newline.
pub(super) type Notice = fn(u64) -> Vec<u8>;

/// A queue that accepts lines without blocking.
pub(super) struct Queue {
    messages: mpsc::Sender<Message>,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    queued_bytes: AtomicUsize,
    /// Number of lines dropped since a line was last queued.
    dropped: AtomicU64,
    notice: OnceLock<Notice>,
}

enum Message {
    Line { line: Vec<u8>, dropped_before: u64 },
    Flush(mpsc::Sender<()>),
}

fn cost(line: &[u8]) -> usize {
    line.len().max(MAX_BYTES / MAX_LINES)
}

impl Queue {
    /// Starts the thread that writes to `out`.
    pub(super) fn start(out: impl Write + Send + 'static, default_notice: Notice) -> Self {
        let (messages, receiver) = mpsc::channel();
        let shared = Arc::<Shared>::default();
        let (pump, counters) = (
            Pump {
                out,
                lost: 0,
                torn: false,
            },
            Arc::clone(&shared),
        );
        // If the thread cannot be started, all lines are lost but the process continues.
        let _ = std::thread::Builder::new()
            .name("stderr".to_owned())
            .spawn(move || pump.run(&receiver, &counters, default_notice));
        Self { messages, shared }
    }

    /// Replaces the default notice. Only the first call has an effect.
    pub(super) fn set_notice(&self, notice: Notice) {
        let _ = self.shared.notice.set(notice);
    }

    /// Adds a line, or counts it as lost if the queue is full.
    pub(super) fn push(&self, line: Vec<u8>) {
        self.push_within(line, MAX_BYTES);
    }

    pub(super) fn push_within(&self, line: Vec<u8>, max_bytes: usize) {
        let Shared {
            queued_bytes,
            dropped,
            ..
        } = &*self.shared;
        let add = |bytes| Some(bytes + cost(&line)).filter(|bytes| *bytes <= max_bytes);
        if queued_bytes.try_update(SeqCst, SeqCst, add).is_ok() {
            let dropped_before = dropped.swap(0, SeqCst);
            let _ = self.messages.send(Message::Line { line, dropped_before });
        } else {
            dropped.fetch_add(1, SeqCst);
        }
    }

    /// Waits until every queued line is written or dropped. Returns false after `timeout`.
    pub(super) fn flush(&self, timeout: Duration) -> bool {
        let (done, flushed) = mpsc::channel();
        let _ = self.messages.send(Message::Flush(done));
        flushed.recv_timeout(timeout).is_ok()
    }
}

/// State of the writer thread.
struct Pump<W> {
    out: W,
    /// Number of lost lines that have not been reported yet.
    lost: u64,
    /// True if the last line was only partly written.
    torn: bool,
}

impl<W: Write> Pump<W> {
    fn run(mut self, messages: &mpsc::Receiver<Message>, shared: &Shared, default_notice: Notice) {
        for message in messages {
            let notice = *shared.notice.get().unwrap_or(&default_notice);
            let (line, dropped_before) = match message {
                Message::Line { line, dropped_before } => (line, dropped_before),
                Message::Flush(done) => {
                    self.report_dropped(shared, notice);
                    let _ = done.send(());
                    continue;
                }
            };
            self.lost += dropped_before;
            if !self.report_lost(notice) || self.write(&line).is_err() {
                self.lost += 1;
            }
            // If the queue is now empty, report any lines that were dropped in the meantime,
            // instead of waiting for the next line.
            let is_last = shared.queued_bytes.fetch_sub(cost(&line), SeqCst) == cost(&line);
            if is_last {
                self.report_dropped(shared, notice);
            }
        }
    }

    /// Reports the lines that were dropped since the last queued one, if there are any.
    fn report_dropped(&mut self, shared: &Shared, notice: Notice) {
        if let dropped @ 1.. = shared.dropped.swap(0, SeqCst) {
            self.lost += dropped;
            self.report_lost(notice);
        }
    }

    /// Writes the notice about lost lines, if there are any. Returns false if the notice could not
    /// be written.
    fn report_lost(&mut self, notice: Notice) -> bool {
        if self.lost == 0 {
            return true;
        }
        let reported = self.write(&notice(self.lost)).is_ok();
        if reported {
            self.lost = 0;
        }
        reported
    }

    /// Writes a line. If the previous line was only partly written, as on a full disk, a newline is
    /// written first.
    fn write(&mut self, line: &[u8]) -> io::Result<()> {
        if self.torn {
            self.write_all(b"\n")?;
            self.torn = false;
        }
        self.write_all(line)
    }

    fn write_all(&mut self, mut rest: &[u8]) -> io::Result<()> {
        while !rest.is_empty() {
            match self.out.write(rest) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => {
                    rest = &rest[written..];
                    self.torn = !rest.is_empty();
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => std::thread::sleep(PAUSE),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    const SOON: Duration = Duration::from_secs(10);

    /// A scripted writer. Each write blocks until the test sends an instruction.
    struct ScriptedWriter {
        orders: mpsc::Receiver<Order>,
        written: Arc<Mutex<Vec<u8>>>,
    }

    enum Order {
        TakeOneByte,
        Refuse,
    }

    impl Write for ScriptedWriter {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let taken = match self.orders.recv() {
                Ok(Order::Refuse) => return Err(io::ErrorKind::StorageFull.into()),
                Ok(Order::TakeOneByte) => 1,
                // The test sends no more instructions, so every write succeeds.
                Err(_) => bytes.len(),
            };
            self.written.lock().unwrap().extend_from_slice(&bytes[..taken]);
            Ok(taken)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    struct Rig {
        queue: Queue,
        orders: Option<mpsc::Sender<Order>>,
        written: Arc<Mutex<Vec<u8>>>,
    }

    impl Rig {
        fn new() -> Self {
            let (orders, receiver) = mpsc::channel();
            let written = Arc::default();
            let out = ScriptedWriter {
                orders: receiver,
                written: Arc::clone(&written),
            };
            Self {
                queue: Queue::start(out, |lost| format!("{lost} lost\n").into_bytes()),
                orders: Some(orders),
                written,
            }
        }

        fn line(&self, line: &str) {
            self.queue.push(format!("{line}\n").into_bytes());
        }

        fn order(&self, order: Order) {
            self.orders.as_ref().unwrap().send(order).unwrap();
        }

        /// Lets every write succeed, and returns everything that was written.
        fn end(mut self) -> String {
            self.orders = None;
            assert!(self.queue.flush(SOON));
            String::from_utf8(self.written.lock().unwrap().clone()).unwrap()
        }
    }

    #[test]
    fn lines_come_in_order() {
        let rig = Rig::new();
        rig.line("one");
        rig.line("two");
        assert_eq!(rig.end(), "one\ntwo\n");
    }

    #[test]
    fn refused_lines_are_reported_once_writing_resumes() {
        let rig = Rig::new();
        for line in ["one", "two", "three"] {
            rig.line(line);
        }
        // Fail three writes: the first line, and the lost-lines notice that is attempted before
        // each of the other two lines.
        for _ in 0..3 {
            rig.order(Order::Refuse);
        }
        assert!(rig.queue.flush(SOON), "a line that is refused is given up");
        rig.line("four");
        rig.line("five");
        assert_eq!(rig.end(), "3 lost\nfour\nfive\n");
    }

    #[test]
    fn partly_written_line_is_terminated_before_next() {
        let rig = Rig::new();
        rig.line("one");
        rig.order(Order::TakeOneByte);
        rig.order(Order::Refuse);
        assert!(rig.queue.flush(SOON));
        rig.line("two");
        assert_eq!(rig.end(), "o\n1 lost\ntwo\n");
    }

    #[test]
    fn push_never_blocks_and_dropped_lines_are_reported() {
        let rig = Rig::new();
        for number in 0..MAX_LINES + 100 {
            rig.line(&number.to_string());
        }
        assert!(!rig.queue.flush(Duration::from_millis(1)), "nothing is taken");
        let written = rig.end();
        let lines: Vec<&str> = written.lines().collect();
        let (reported, kept): (Vec<&str>, Vec<&str>) = lines.iter().partition(|line| line.ends_with("lost"));
        assert!(kept.len() >= MAX_LINES, "{}", kept.len());
        let lost: usize = reported
            .iter()
            .map(|line| line.trim_end_matches(" lost").parse::<usize>().unwrap())
            .sum();
        assert_eq!(kept.len() + lost, MAX_LINES + 100);
        assert!(lines.last().unwrap().ends_with("lost"), "{:?}", lines.last());
    }

    #[test]
    fn bytes_are_bounded_too() {
        let rig = Rig::new();
        let long = "x".repeat(MAX_BYTES / 4);
        for _ in 0..8 {
            rig.line(&long);
        }
        let written = rig.end();
        assert!(written.len() <= MAX_BYTES + long.len() + 64, "{}", written.len());
        assert!(written.contains(" lost\n"));
    }

    #[test]
    fn flush_reports_line_larger_than_queue() {
        let rig = Rig::new();
        rig.line(&"x".repeat(MAX_BYTES));
        assert_eq!(rig.end(), "1 lost\n");
    }
}
