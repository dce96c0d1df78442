use super::*;

struct Run {
    state: Reachability,
    began: Instant,
}

impl Run {
    fn new() -> Self {
        Self {
            state: Reachability::default(),
            began: Instant::now(),
        }
    }

    fn at(&self, seconds: u64) -> Instant {
        self.began + Duration::from_secs(seconds)
    }

    /// Records a call that starts and fails at `seconds`.
    fn failed(&mut self, address: &str, seconds: u64) -> Vec<String> {
        let at = self.at(seconds);
        to_lines(&self.state.failed(&address.into(), "refused", at, at))
    }

    fn answered(&mut self, address: &str, seconds: u64) -> Vec<String> {
        let at = self.at(seconds);
        to_lines(&self.state.answered(&address.into(), at))
    }
}

fn to_lines(notices: &[Notice]) -> Vec<String> {
    notices.iter().map(ToString::to_string).collect()
}

fn broker(id: u32) -> BrokerId {
    BrokerId::new(id).unwrap()
}

#[test]
fn each_change_is_logged_once_with_details() {
    let mut run = Run::new();
    run.state
        .advertised([(broker(1), "one:1"), (broker(2), "nowhere:2")]);
    assert!(run.answered("one:1", 0).is_empty());
    assert_eq!(
        run.failed("nowhere:2", 1),
        ["cannot reach broker 2 at its advertised address nowhere:2: refused; retrying"]
    );
    assert!(run.failed("nowhere:2", 2).is_empty());
    assert_eq!(
        run.failed("one:1", 3),
        ["broker 1 stopped responding at its advertised address one:1: refused; retrying"]
    );
    assert!(run.failed("one:1", 4).is_empty());
    assert_eq!(
        run.answered("one:1", 9),
        ["broker 1 is reachable again at one:1 after 6.0 s"]
    );
    assert!(run.answered("one:1", 10).is_empty());
    assert_eq!(
        run.failed("bootstrap:1", 11),
        ["the broker at bootstrap:1 is unreachable: refused; retrying"]
    );
}

#[test]
fn flapping_address_is_logged_at_limited_rate() {
    let mut run = Run::new();
    let mut lines = 0;
    for second in 0..100 {
        lines += run.failed("one:1", second).len();
        lines += run.answered("one:1", second).len();
        let _ = run.answered("other:1", second);
    }
    assert_eq!(lines, 20, "lost and back, once in ten seconds");
    // An address that stays down is reported once the rate limit allows it.
    assert_eq!(run.failed("one:1", 99).len(), 0);
    assert_eq!(run.failed("one:1", 100).len(), 1);
}

#[test]
fn total_outage_is_logged_once_per_minute() {
    let mut run = Run::new();
    run.answered("one:1", 0);
    let mut lines = Vec::new();
    for second in 5..=185 {
        lines.extend(run.failed("one:1", second));
        lines.extend(run.failed("two:1", second));
    }
    let silences: Vec<_> = lines.iter().filter(|line| line.contains("no broker")).collect();
    assert_eq!(
        silences,
        [
            "no broker has responded for 60 s: one:1: refused; two:1: refused",
            "no broker has responded for 120 s: one:1: refused; two:1: refused",
            "no broker has responded for 180 s: one:1: refused; two:1: refused",
        ]
    );
    assert_eq!(lines.len(), 3 + 2);
    assert_eq!(run.answered("two:1", 190).len(), 1);
    assert!(run.failed("one:1", 249).is_empty(), "one answers");
}

#[test]
fn timeout_is_ignored_if_other_call_succeeded() {
    let mut run = Run::new();
    run.answered("one:1", 8);
    let (began, now) = (run.at(5), run.at(10));
    assert!(run.state.failed(&"one:1".into(), "slow", began, now).is_empty());
    let (began, now) = (run.at(9), run.at(14));
    assert_eq!(run.state.failed(&"one:1".into(), "slow", began, now).len(), 1);
}

#[test]
fn silent_address_is_skipped_except_for_periodic_retry() {
    let mut run = Run::new();
    let one: Arc<str> = "one:1".into();
    let is_silent = |run: &Run, second| run.state.is_silent("one:1", run.at(second));
    assert!(!is_silent(&run, 0), "nobody asked it");
    run.state.called(&one, run.at(1));
    assert!(!is_silent(&run, 2));
    assert!(is_silent(&run, 3));
    run.state.called(&one, run.at(5));
    assert!(is_silent(&run, 14));
    assert!(!is_silent(&run, 15), "it is tried once more");
    run.state.called(&one, run.at(15));
    assert!(is_silent(&run, 16), "and has only that chance");
    run.answered("one:1", 17);
    assert!(!is_silent(&run, 17));
}

#[test]
fn tracked_addresses_are_bounded() {
    let mut run = Run::new();
    for number in 0..2 * MAX_ADDRESSES {
        run.answered(&format!("a:{number}"), number as u64);
        run.state
            .advertised([(broker(1), format!("a:{number}").as_str())]);
    }
    assert_eq!(run.state.by_address.len(), MAX_ADDRESSES);
    assert!(run.state.brokers.len() <= MAX_ADDRESSES);
    let newest = format!("a:{}", 2 * MAX_ADDRESSES - 1);
    assert!(run.state.by_address.contains_key(newest.as_str()));
}
