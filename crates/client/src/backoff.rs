//! Retry backoff, with jitter so that clients do not retry in lockstep.

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};

use tidelog_producer::backoff::SHORTEST;
pub(crate) use tidelog_producer::backoff::{LONGEST, after};

/// Returns an endless sequence of delays. Callers limit their retries with a deadline.
pub(crate) fn delays() -> ExponentialBackoff {
    ExponentialBuilder::default()
        .with_min_delay(SHORTEST)
        .with_max_delay(LONGEST)
        .with_factor(2.0)
        .with_jitter()
        .without_max_times()
        .build()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_delay_is_shortest_plus_jitter() {
        let first = delays().next().unwrap();
        assert!((SHORTEST..=SHORTEST * 2).contains(&first), "{first:?}");
    }
}
