//! Paces the TLS handshakes of each network. A handshake costs the broker far more than it costs a
//! stranger to ask for one.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tidelog_types::Network;
use tokio::time::Instant;

/// Time between two handshakes of one network, once its burst is used up.
const INTERVAL: Duration = Duration::from_millis(5);
/// Number of handshakes that an idle network may begin at once.
const BURST: u32 = 50;
/// Longest wait. It lets a host open a thousand connections at once.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// The handshake schedules of one listener's callers.
#[derive(Default)]
pub struct HandshakeRate(Mutex<Schedules>);

#[derive(Default)]
struct Schedules {
    /// The time at which each network's handshakes so far are paid for.
    paid_at: HashMap<Network, Instant>,
    /// Number of networks that remained when the idle ones were last removed.
    kept: usize,
}

impl HandshakeRate {
    /// Books a handshake, and returns how long it must wait. `None` means that it is refused.
    pub(super) fn book(&self, address: IpAddr, now: Instant) -> Option<Duration> {
        let Schedules { paid_at, kept } = &mut *self.0.lock();
        if paid_at.len() > 2 * *kept + 64 {
            paid_at.retain(|_, at| *at > now);
            *kept = paid_at.len();
        }
        let paid_at = paid_at.entry(Network::of(address)).or_insert(now);
        let debt = paid_at.saturating_duration_since(now) + INTERVAL;
        let wait = debt.saturating_sub(BURST * INTERVAL);
        (wait <= MAX_WAIT).then(|| {
            *paid_at = now + debt;
            wait
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_waits_and_is_then_refused_without_delaying_others() {
        let (rate, now) = (HandshakeRate::default(), Instant::now());
        let [flooder, other] = [1, 2].map(|last| IpAddr::from([10, 0, 0, last]));
        let waits: Vec<_> = (0..2_000).filter_map(|_| rate.book(flooder, now)).collect();
        assert_eq!(waits.len(), 1_050);
        assert_eq!(
            (waits[49], waits[50], waits[1_049]),
            (Duration::ZERO, INTERVAL, MAX_WAIT)
        );
        assert_eq!(rate.book(other, now), Some(Duration::ZERO));
        assert_eq!(rate.book(flooder, now + 2 * MAX_WAIT), Some(Duration::ZERO));
    }

    #[test]
    fn idle_networks_are_forgotten() {
        let (rate, start) = (HandshakeRate::default(), Instant::now());
        for number in 0..10_000_u32 {
            rate.book(IpAddr::from(number.to_be_bytes()), start + number * INTERVAL);
        }
        assert!(rate.0.lock().paid_at.len() < 100);
    }
}
