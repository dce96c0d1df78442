//! The last hour and day of some figures, in memory of a fixed size.
//!
//! Samples are numbered by the wall clock, so that the series of different brokers can be added.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_types::{GroupId, TopicId, TopicName};

/// Time between two samples.
pub const STEP: Duration = Duration::from_secs(30);
const STEP_MS: i64 = STEP.as_millis() as i64;
/// Number of values in a series.
const POINTS: i64 = 120;
/// Maximum number of series, each of about 1 KiB. A series that is all zeros is not kept.
const MAX_SERIES: usize = 8192;

/// The subject of a series.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// Records per second in the partitions that this broker leads.
    Topic(TopicId),
    /// The lag in one topic of a group that this broker coordinates, or the backlog of such a
    /// queue.
    Lag(GroupId, TopicName),
    /// Bytes per second from clients.
    Produced,
    /// Bytes per second to clients.
    Fetched,
}

/// The time that a series covers. Its value is the number of samples in each point.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Span {
    Hour = 1,
    Day = 24,
}

const SPANS: [Span; 2] = [Span::Hour, Span::Day];

/// The times of the values in each series of a span.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Axis {
    /// The time of the last value, in milliseconds since 1970.
    pub last_ms: i64,
    pub step_ms: i64,
    pub length: usize,
}

/// The series of one broker.
#[derive(Debug, Default)]
pub struct History {
    /// The numbers of the first and of the newest sample.
    samples: Option<(i64, i64)>,
    /// A ring for each span, with the sum of the samples in each point.
    series: BTreeMap<Subject, Box<[[f32; POINTS as usize]; 2]>>,
}

impl History {
    /// Adds the sample that is nearest to `now_ms`. Subjects that are not named count as 0.
    pub fn add(&mut self, now_ms: i64, values: impl IntoIterator<Item = (Subject, f32)>) {
        let number = (now_ms + STEP_MS / 2) / STEP_MS;
        let (first, newest) = match self.samples {
            Some((_, newest)) if newest == number => return,
            Some(known @ (_, newest)) if newest < number => known,
            // The clock was set back, or this is the first sample.
            _ => {
                self.series.clear();
                (number, number)
            }
        };
        self.samples = Some((first, number));
        self.series.retain(|_, rings| {
            for (ring, span) in rings.iter_mut().zip(SPANS) {
                let begun = newest / span as i64 + 1..=number / span as i64;
                begun
                    .take(POINTS as usize)
                    .for_each(|point| ring[slot(point)] = 0.0);
            }
            rings[1].iter().any(|sum| *sum > 0.0)
        });
        for (subject, value) in values.into_iter().filter(|(_, value)| *value > 0.0) {
            if self.series.len() < MAX_SERIES || self.series.contains_key(&subject) {
                let rings = self
                    .series
                    .entry(subject)
                    .or_insert_with(|| Box::new([[0.0; _]; 2]));
                for (ring, span) in rings.iter_mut().zip(SPANS) {
                    ring[slot(number / span as i64)] += value;
                }
            }
        }
    }

    /// Returns the times of a span's values.
    pub fn axis(&self, span: Span) -> Axis {
        let (each, (first, newest)) = (span as i64, self.samples.unwrap_or_default());
        Axis {
            last_ms: newest / each * each * STEP_MS,
            step_ms: each * STEP_MS,
            length: self
                .samples
                .map_or(0, |_| (newest / each - first / each + 1).min(POINTS) as usize),
        }
    }

    /// Returns the mean of each point, oldest first, or nothing for a series that is not kept.
    pub fn values(&self, subject: &Subject, span: Span) -> Vec<f32> {
        let Some((rings, (first, newest))) = self.series.get(subject).zip(self.samples) else {
            return Vec::new();
        };
        let (ring, each) = (&rings[usize::from(span == Span::Day)], span as i64);
        let mean = |point: i64| {
            let samples = newest.min(point * each + each - 1) - first.max(point * each) + 1;
            ring[slot(point)] / samples as f32
        };
        (newest / each + 1 - self.axis(span).length as i64..=newest / each)
            .map(mean)
            .collect()
    }

    /// Like [`Self::values`], for the sum of a group's lag in the topics that `is_shown` accepts.
    pub fn lag(&self, group: &GroupId, span: Span, is_shown: impl Fn(&TopicName) -> bool) -> Vec<f32> {
        let lowest = "-".parse().expect("the name is a valid topic name");
        let mut sums = Vec::new();
        for (subject, _) in self.series.range(Subject::Lag(group.clone(), lowest)..) {
            match subject {
                Subject::Lag(of, topic) if of == group && !is_shown(topic) => {}
                Subject::Lag(of, _) if of == group => {
                    let values = self.values(subject, span);
                    sums.resize(values.len(), 0.0);
                    sums.iter_mut().zip(values).for_each(|(sum, value)| *sum += value);
                }
                _ => break,
            }
        }
        sums
    }

    /// If a figure has risen with each of the last two or more samples and has not fallen since,
    /// returns the time at which that began, and the mean rise per second. `values` span an hour.
    pub fn growth(&self, values: &[f32], current: f32) -> Option<(i64, f64)> {
        let steps = values
            .windows(2)
            .rev()
            .take_while(|pair| pair[1] > pair[0])
            .count();
        let last = *values.last().filter(|last| steps >= 2 && current >= **last)?;
        let rise = last - values[values.len() - 1 - steps];
        let since_ms = self.axis(Span::Hour).last_ms - steps as i64 * STEP_MS;
        Some((since_ms, f64::from(rise) / (steps as f64 * STEP.as_secs_f64())))
    }
}

const fn slot(point: i64) -> usize {
    point.rem_euclid(POINTS) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of a sample that begins a point of the day.
    const START: i64 = 24 * 2_000_000;

    fn with(samples: impl IntoIterator<Item = (i64, f32)>) -> History {
        let mut history = History::default();
        for (number, value) in samples {
            history.add((START + number) * STEP_MS + 3, [(Subject::Produced, value)]);
        }
        history
    }

    fn lag_of(group: &str, topic: &str) -> Subject {
        Subject::Lag(group.parse().unwrap(), topic.parse().unwrap())
    }

    #[test]
    fn lag_sums_only_the_shown_topics_of_its_group() {
        let mut history = History::default();
        let lags = [
            ("g", "-", 1.0),
            ("g", "secret", 20.0),
            ("g", "t", 300.0),
            ("f", "t", 7.0),
            ("g2", "t", 7.0),
        ];
        history.add(0, lags.map(|(group, topic, lag)| (lag_of(group, topic), lag)));
        let lag = |hidden| {
            history.lag(&"g".parse().unwrap(), Span::Hour, |topic| {
                topic.as_str() != hidden
            })
        };
        assert_eq!([lag("none"), lag("secret")], [[321.0], [301.0]]);
    }

    #[test]
    fn missed_samples_are_zero_and_a_day_has_means() {
        let history = with([(22, 4.0), (23, 2.0), (25, 6.0)]);
        assert_eq!(
            history.values(&Subject::Produced, Span::Hour),
            [4.0, 2.0, 0.0, 6.0]
        );
        assert_eq!(history.values(&Subject::Produced, Span::Day), [3.0, 3.0]);
        assert_eq!(history.axis(Span::Day).last_ms, (START + 24) * STEP_MS);
        assert!(history.values(&Subject::Fetched, Span::Hour).is_empty());
    }

    #[test]
    fn ring_keeps_the_newest_values() {
        let history = with((0..300).map(|number| (number, number as f32)));
        let expected: Vec<_> = (180..300).map(|number| number as f32).collect();
        assert_eq!(history.values(&Subject::Produced, Span::Hour), expected);
    }

    #[test]
    fn idle_series_is_dropped_and_the_number_is_bounded() {
        assert!(with([(0, 1.0), (24 * POINTS, 0.0)]).series.is_empty());
        let mut history = History::default();
        history.add(
            0,
            (0..9_000).map(|number| (lag_of(&format!("g{number}"), "t"), 1.0)),
        );
        assert_eq!(history.series.len(), MAX_SERIES);
    }

    #[test]
    fn clock_that_is_set_back_starts_anew() {
        let history = with([(50, 1.0), (51, 1.0), (3, 7.0)]);
        assert_eq!(history.values(&Subject::Produced, Span::Hour), [7.0]);
    }

    #[test]
    fn growth_needs_two_rises_and_no_fall() {
        let growth = |history: &History, current| {
            history.growth(&history.values(&Subject::Produced, Span::Hour), current)
        };
        let history = with([(0, 90.0), (1, 30.0), (2, 60.0), (3, 150.0)]);
        assert_eq!(growth(&history, 150.0), Some(((START + 1) * STEP_MS, 2.0)));
        assert_eq!(growth(&history, 149.0), None);
        assert_eq!(growth(&with([(0, 1.0), (1, 2.0)]), 3.0), None);
    }
}
