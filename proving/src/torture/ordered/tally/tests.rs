use super::*;

/// The message that the filter leaves out.
const UNWANTED: usize = 2;

const fn job(number: usize) -> Job {
    Job { key: 7, number }
}

/// Returns these messages, each at the offset that was acknowledged.
fn placed(numbers: &[usize]) -> Vec<(Job, u64)> {
    let places = numbers.iter().map(|number| (job(*number), 10 + *number as u64));
    places.collect()
}

/// Returns a tally with four acknowledged messages.
fn sent() -> Tally {
    let mut tally = Tally::default();
    for (job, offset) in placed(&[0, 1, 2, 3]) {
        tally.sending(job, job.number != UNWANTED);
        tally.placed(job, offset).unwrap();
    }
    tally
}

fn receive(tally: &mut Tally, numbers: &[usize]) -> Result<()> {
    tally.received(&tally.floors(), &placed(numbers))
}

fn worked_off(numbers: &[usize]) -> Tally {
    let mut tally = sent();
    for number in numbers {
        receive(&mut tally, &[*number]).unwrap();
        tally.accepting(job(*number)).unwrap();
    }
    tally
}

#[track_caller]
fn fails<T: fmt::Debug>(result: Result<T>, words: &str) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains(words), "{error}");
}

#[test]
fn repeated_sends_and_deliveries_in_order_pass() {
    let mut tally = sent();
    tally.sending(job(1), true);
    tally.placed(job(1), 11).unwrap();
    receive(&mut tally, &[0, 1, 3]).unwrap();
    tally.accepting(job(0)).unwrap();
    // The accept may have failed.
    receive(&mut tally, &[0, 1]).unwrap();
    receive(&mut tally, &[1, 3]).unwrap();
    assert_eq!(tally.backlog(7), 3);
    tally.accepting(job(1)).unwrap();
    tally.accepting(job(3)).unwrap();
    let counts = tally.settled(&placed(&[0, 1, 2, 3])).unwrap();
    assert_eq!(
        (counts.stored, counts.repeated_sends, counts.deliveries),
        (4, 1, 7)
    );
}

#[test]
fn id_at_a_second_offset_fails() {
    fails(sent().placed(job(1), 14), "also at 14");
    let delivered = sent().received(&Floors::default(), &[(job(0), 14)]);
    fails(delivered, "also at 14");
    let log = [placed(&[0, 1, 2, 3]), vec![(job(3), 14)]].concat();
    fails(worked_off(&[0, 1, 3]).settled(&log), "also at 14");
}

#[test]
fn log_with_lost_swapped_or_foreign_messages_fails() {
    for (log, words) in [
        (&[0, 1, 2][..], "7-3 was acknowledged"),
        (&[], "7-0 was acknowledged"),
        (&[0, 1, 3], "7-3 in the place of number 2"),
        (&[1, 0, 2, 3], "7-1 in the place of number 0"),
        (&[0, 1, 2, 3, 4], "7-4 was never sent"),
    ] {
        fails(worked_off(&[0, 1, 3]).settled(&placed(log)), words);
    }
}

#[test]
fn delivery_ahead_of_an_open_message_fails() {
    fails(receive(&mut sent(), &[1]), "number 0 of its key is open");
    fails(receive(&mut sent(), &[0, 3]), "number 1 of its key is open");
    let mut held = sent();
    receive(&mut held, &[0]).unwrap();
    fails(receive(&mut held, &[1]), "number 0 of its key is open");
}

#[test]
fn return_of_an_older_message_fails_unless_the_response_is_late() {
    fails(receive(&mut worked_off(&[0, 1]), &[0]), "after a later one");
    fails(receive(&mut worked_off(&[0]), &[1, 0]), "after a later one");
    let late = worked_off(&[0, 1]).received(&Floors::default(), &placed(&[0]));
    late.unwrap();
}

#[test]
fn queue_must_deliver_exactly_the_messages_of_its_filter() {
    fails(receive(&mut worked_off(&[0, 1]), &[UNWANTED]), "the filter");
    let settled = worked_off(&[0, 1]).settled(&placed(&[0, 1, 2, 3]));
    fails(settled, "no worker has accepted message 7-3");
    fails(Tally::default().settled(&[]), "no message was delivered");
}
