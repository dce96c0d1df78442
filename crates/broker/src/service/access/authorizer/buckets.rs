//! The buckets of the users that have a quota and use this broker.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tidelog_types::UserName;

use super::bucket::Bucket;

/// Number of users from which on idle ones are forgotten.
const MIN_SWEPT: usize = 1_024;

/// The traffic that a quota limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Produce,
    Fetch,
}

/// One bucket per user and direction. Idle users are forgotten whenever the table has doubled, so
/// it holds at most twice the users that were active within a minute, or [`MIN_SWEPT`].
#[derive(Default)]
pub(in crate::service) struct Buckets(Mutex<Table>);

#[derive(Default)]
struct Table {
    users: HashMap<UserName, [Bucket; 2]>,
    /// Number of users that the last sweep left.
    swept_count: usize,
}

impl Buckets {
    /// Returns the time until the user is within its `rate` again.
    pub(in crate::service) fn debt(
        &self,
        user: &UserName,
        direction: Direction,
        rate: u64,
        now: Instant,
    ) -> Duration {
        let table = self.0.lock();
        let buckets = table.users.get(user);
        buckets.map_or(Duration::ZERO, |buckets| {
            buckets[direction as usize].debt(rate, now)
        })
    }

    /// Charges `bytes` unless the debt exceeds `max_debt`. Returns the debt before and after.
    pub(in crate::service) fn charge(
        &self,
        (user, direction): (&UserName, Direction),
        (bytes, max_debt): (usize, Duration),
        rate: u64,
        now: Instant,
    ) -> (Duration, Duration) {
        let mut table = self.0.lock();
        if table.users.len() >= MIN_SWEPT.max(2 * table.swept_count) {
            let is_active = |buckets: &[Bucket; 2]| buckets.iter().any(|bucket| !bucket.is_idle(now));
            table.users.retain(|_, buckets| is_active(buckets));
            table.swept_count = table.users.len();
        }
        let buckets = table.users.entry(user.clone()).or_insert([Bucket::new(now); 2]);
        let bucket = &mut buckets[direction as usize];
        let before = bucket.debt(rate, now);
        if before <= max_debt {
            bucket.charge(bytes, rate, now);
        }
        (before, bucket.debt(rate, now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_users_are_forgotten() {
        let (buckets, start) = (Buckets::default(), Instant::now());
        for second in 0..5_000 {
            let user = format!("u{second}").parse().unwrap();
            let now = start + Duration::from_secs(second);
            buckets.charge((&user, Direction::Fetch), (100, Duration::MAX), 1, now);
            assert!(buckets.0.lock().users.len() <= MIN_SWEPT);
        }
    }
}
