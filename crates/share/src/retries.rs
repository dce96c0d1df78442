//! Chooses the dead records to copy next, so that refused ones hold up no others (W22).

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_types::Offset;

use crate::ids::Span;
use crate::list::List;
use crate::record::State;

/// Maximum number of records that one round tries again.
const ROUND: u64 = 2000;

/// It is empty until a copy is refused, and all dead records are then due.
#[derive(Debug, Default)]
pub(crate) struct Retries(Option<Box<Rounds>>);

#[derive(Debug, Default)]
struct Rounds {
    /// The spans whose dead records are due, as their first offsets by their last.
    due: BTreeMap<Offset, Offset>,
    /// The offset at which the next round begins.
    next: Offset,
    /// Number of attempts that the running round has left.
    left: u64,
    /// The time of the next round. `None` if this one has met no refusal.
    at: Option<Duration>,
}

fn dead_within(list: &List, span: Span) -> impl Iterator<Item = (Span, &State)> {
    list.index().unsent.range(span.first..).map_while(move |last| {
        let (whole, state) = list.get(*last);
        Some((whole.overlap(span)?, state))
    })
}

impl Retries {
    /// Returns the dead records that may be copied now, the oldest first.
    pub(crate) fn due<'a>(&'a self, list: &'a List) -> impl Iterator<Item = (Offset, &'a State)> {
        let noted = self.0.iter().flat_map(|rounds| &rounds.due);
        noted
            .map(|(last, first)| Span::new(*first, *last))
            .chain(self.0.is_none().then_some(Span::ALL))
            .flat_map(|span| dead_within(list, span))
            .flat_map(|(span, state)| span.offsets().map(move |offset| (offset, state)))
    }

    pub(crate) const fn is_running(&self) -> bool {
        self.0.is_some()
    }

    /// Returns the time of the next round, if refused records wait for it.
    pub(crate) fn next_round(&self) -> Option<Duration> {
        self.0.as_ref()?.at
    }

    /// Notes records that have just died.
    pub(crate) fn add(&mut self, span: Span) {
        if let Some(rounds) = &mut self.0 {
            rounds.add(span);
        }
    }

    /// Notes a job that had results for `tried` records. The refused ones wait until `until`.
    pub(crate) fn note(&mut self, tried: u64, refused: &[Offset], until: Duration) {
        if !refused.is_empty() {
            let rounds = self.0.get_or_insert_with(|| {
                let mut first = Box::<Rounds>::default();
                first.add(Span::ALL);
                first
            });
            for offset in refused {
                rounds.remove(Span::of(*offset));
            }
            // The pause counts from a round's end, and new refusals must not put the next one off.
            let earlier = rounds.at.filter(|_| rounds.left == 0);
            rounds.at = Some(earlier.map_or(until, |at| at.min(until)));
        }
        if let Some(rounds) = &mut self.0 {
            rounds.left = rounds.left.saturating_sub(tried);
        }
    }

    /// Ends the pause, because the cause of the refusals may be gone.
    pub(crate) fn hurry(&mut self) {
        if let Some(rounds) = &mut self.0 {
            (rounds.next, rounds.left, rounds.at) = (Offset::ZERO, 0, None);
        }
    }

    /// Begins the next round if it is time.
    pub(crate) fn advance(&mut self, list: &List, now: Duration) {
        self.0.take_if(|_| list.index().unsent.is_empty());
        let Some(rounds) = &mut self.0 else {
            return;
        };
        while let Some(entry) = rounds.due.first_entry()
            && dead_within(list, Span::new(*entry.get(), *entry.key()))
                .next()
                .is_none()
        {
            entry.remove();
        }
        if rounds.due.is_empty() {
            rounds.left = 0;
        }
        if rounds.left == 0 && rounds.at.is_none_or(|at| at <= now) {
            rounds.begin(list);
        }
    }
}

impl Rounds {
    /// Goes on behind the last round, and then with the oldest records.
    fn begin(&mut self, list: &List) {
        self.at = None;
        let earlier = self.next.0.checked_sub(1);
        let earlier = earlier.map(|last| Span::new(Offset::ZERO, Offset(last)));
        let parts = [Some(Span::new(self.next, Offset::MAX)), earlier];
        for (span, _) in parts
            .into_iter()
            .flatten()
            .flat_map(|part| dead_within(list, part))
        {
            let span = span.take(ROUND - self.left);
            self.add(span);
            (self.left, self.next) = (self.left + span.count(), span.last.next());
            if self.left == ROUND {
                break;
            }
        }
    }

    fn add(&mut self, span: Span) {
        self.remove(span);
        self.due.insert(span.last, span.first);
    }

    fn remove(&mut self, span: Span) {
        while let Some((&last, &first)) = self.due.range(span.first..).next()
            && first <= span.last
        {
            self.due.remove(&last);
            if first < span.first {
                self.due.insert(Offset(span.first.0 - 1), first);
            }
            if last > span.last {
                self.due.insert(last, span.last.next());
            }
        }
    }
}
