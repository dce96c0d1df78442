//! Reserves ports for tests. The ports are locked against other test processes. They lie below the
//! ephemeral range, so that no outgoing connection takes a broker's port while that broker is down.
//!
//! The lock is a Unix socket in Linux's abstract namespace. The kernel grants a socket name to one
//! process at a time, and releases it when the process ends for any reason. No file is left behind.
//! Like ports, these names belong to one network namespace.

use std::io;
use std::net::TcpListener;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

/// The range of test ports. It is below Linux's ephemeral range, which begins at 32768 by default.
const RANGE: std::ops::Range<u16> = 21_000..32_000;

/// The first port that `tidelog dev` and the documentation's examples use.
const DOCUMENTED: u16 = 7171;
/// Maximum time to wait for another test to release the `DOCUMENTED` port. `POLL_INTERVAL` is the
/// pause between attempts.
const TIMEOUT: Duration = Duration::from_mins(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A port that is reserved for this process until the value is dropped.
#[derive(Debug)]
pub struct ReservedPort {
    port: u16,
    _hold: UnixListener,
}

impl ReservedPort {
    /// The port as a number.
    pub fn get(&self) -> u16 {
        self.port
    }
}

/// Reserves one free port.
pub fn reserve() -> Result<ReservedPort> {
    let mut ports = reserve_together(&[0])?;
    ports.pop().context("no port where one was reserved")
}

/// Reserves the port `base + offset` for each of `offsets`, choosing a `base` for which all those
/// ports are free. `offsets` must be ascending.
pub fn reserve_together(offsets: &[u16]) -> Result<Vec<ReservedPort>> {
    // A random starting point makes collisions between processes rare.
    let span = RANGE.end - RANGE.start - offsets.last().copied().unwrap_or_default();
    let begin = rand::random_range(0..span);
    for step in 0..span {
        let first = RANGE.start + (begin + step) % span;
        let taken: Option<Vec<_>> = offsets.iter().map(|offset| take(first + offset)).collect();
        if let Some(ports) = taken {
            return Ok(ports);
        }
    }
    bail!(
        "no free ports {offsets:?} apart between {} and {}",
        RANGE.start,
        RANGE.end
    )
}

/// Reserves this port, unless it is locked or in use.
fn take(port: u16) -> Option<ReservedPort> {
    let hold = hold(port).ok()?;
    let is_free = TcpListener::bind(("127.0.0.1", port)).is_ok();
    is_free.then_some(ReservedPort { port, _hold: hold })
}

/// Reserves the first of the ports that `tidelog dev` and the documentation use. This reservation
/// acts as the lock for all of those ports, so a test that uses any of them must hold it. Waits
/// while another test holds it.
pub fn documented() -> Result<ReservedPort> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Ok(hold) = hold(DOCUMENTED) {
            return Ok(ReservedPort {
                port: DOCUMENTED,
                _hold: hold,
            });
        }
        if Instant::now() > deadline {
            bail!(
                "another test has used port {DOCUMENTED} for {} s",
                TIMEOUT.as_secs()
            );
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Binds the socket name that locks a port. Fails while the lock is held elsewhere.
fn hold(port: u16) -> io::Result<UnixListener> {
    let name = SocketAddr::from_abstract_name(format!("tidelog-test-port-{port}"))?;
    UnixListener::bind_addr(&name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_reserved_at_given_offsets() {
        let ports = reserve_together(&[0, 1, 100]).unwrap();
        let numbers: Vec<u16> = ports.iter().map(ReservedPort::get).collect();
        assert_eq!(numbers, [numbers[0], numbers[0] + 1, numbers[0] + 100]);
    }

    #[test]
    fn reserved_ports_are_distinct() {
        let ports: Vec<_> = (0..20).map(|_| reserve().unwrap()).collect();
        let distinct: std::collections::HashSet<_> = ports.iter().map(ReservedPort::get).collect();
        assert_eq!(distinct.len(), 20);
        assert!(distinct.iter().all(|port| RANGE.contains(port)));
    }

    #[test]
    fn port_is_held_until_dropped() {
        let port = reserve().unwrap();
        assert!(hold(port.get()).is_err());
        let number = port.get();
        drop(port);
        assert!(hold(number).is_ok());
    }
}
