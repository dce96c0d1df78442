//! Runs work that a caller can make long, away from the async workers.
//!
//! Work is a future. Each of its polls is a *step*, and runs on a thread of tokio's blocking pool.
//! A free thread takes a step of the party that has had the least time. No party gets all threads,
//! so even steps that never end leave some for the others.
//!
//! A step cannot be interrupted. A long loop therefore calls `tokio::task::yield_now` every few
//! milliseconds. That is also where it ends when its caller has left. Work that cannot be cut
//! into steps runs [apart](Cpu::run_apart), so that a crowd cannot block all threads with it.

mod lanes;
#[cfg(test)]
mod tests;

use std::future::poll_fn;
use std::mem::DropGuard;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use async_task::{Builder, Runnable, ScheduleInfo, Task, WithInfo};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::JoinError;

use crate::party::Party;
use crate::pool::Lease;
use lanes::{Lanes, Urgency};

/// The threads beyond those that one party may use.
const SPARE_THREADS: usize = 2;

/// The result of work that has been started. Dropping it ends the work after its current step.
#[derive(Debug)]
#[must_use]
pub struct Work<T> {
    result: Task<T>,
    state: Weak<Mutex<Option<BoxFuture<'static, T>>>>,
}

impl<T> Future for Work<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        Pin::new(&mut self.result).poll(context)
    }
}

impl<T> Drop for Work<T> {
    /// Frees waiting work at once. The task would keep it until its next turn, behind all of its
    /// party's steps, while the memory of its closed connection is already given to others.
    fn drop(&mut self) {
        drop(self.state.upgrade().and_then(|state| state.try_lock()?.take()));
    }
}

/// The threads for long work. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Cpu(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    lanes: Lanes<Runnable>,
    unused_threads: usize,
}

impl Cpu {
    /// One party may use `threads` at once.
    pub(crate) fn new(threads: usize) -> Self {
        Self(Arc::new(Mutex::new(State {
            lanes: Lanes::new(threads),
            unused_threads: threads + SPARE_THREADS,
        })))
    }

    /// Starts work in a party's time. It may await anything, and holds no thread meanwhile.
    pub fn run<T: Send + 'static>(
        &self,
        party: &Party,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Work<T> {
        self.run_boxed(party, Box::pin(work))
    }

    /// Runs work on a thread of its own, which keeps `slot` to the end. The work gets a flag that
    /// is set when its caller has left. Fails if it panics, or the runtime stops.
    pub async fn run_apart<T: Send + 'static>(
        &self,
        slot: Lease,
        work: impl FnOnce(&Arc<AtomicBool>) -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let (cpu, has_left) = (self.clone(), Arc::new(AtomicBool::new(false)));
        let _caller = DropGuard::new(Arc::clone(&has_left), |flag| flag.store(true, Ordering::Relaxed));
        let working = tokio::task::spawn_blocking(move || {
            let begun = Instant::now();
            let result = work(&has_left);
            cpu.0.lock().lanes.count(slot.party(), begun.elapsed());
            result
        });
        working.await
    }

    fn run_boxed<T: Send + 'static>(&self, party: &Party, work: BoxFuture<'static, T>) -> Work<T> {
        let (cpu, owner, runtime) = (self.clone(), party.clone(), Handle::current());
        let wake = move |step, info: ScheduleInfo| {
            let urgency = if info.woken_while_running {
                Urgency::Yielded
            } else {
                Urgency::Resumed
            };
            cpu.push(&runtime, &owner, step, urgency);
        };
        let work = Arc::new(Mutex::new(Some(work)));
        let state = Arc::downgrade(&work);
        let steps = poll_fn(move |context| match &mut *work.lock() {
            Some(work) => work.as_mut().poll(context),
            None => Poll::Pending,
        });
        let (first, result) = Builder::new()
            .propagate_panic(true)
            .spawn(|()| steps, WithInfo(wake));
        self.push(&Handle::current(), party, first, Urgency::New);
        Work { result, state }
    }

    fn push(&self, runtime: &Handle, party: &Party, step: Runnable, urgency: Urgency) {
        let mut state = self.0.lock();
        let may_run = state.lanes.push(party, step, urgency);
        // The thread on which a step has yielded is about to be free.
        if may_run && urgency != Urgency::Yielded && state.unused_threads > 0 {
            state.unused_threads -= 1;
            drop(state);
            let cpu = self.clone();
            runtime.spawn_blocking(move || cpu.run_steps());
        }
    }

    fn run_steps(&self) {
        let mut state = self.0.lock();
        while let Some((party, step)) = state.lanes.begin() {
            drop(state);
            let begun = Instant::now();
            step.run();
            let time = begun.elapsed();
            state = self.0.lock();
            state.lanes.end(&party, time);
        }
        state.unused_threads += 1;
    }

    /// Returns the time that each user's or queue's steps have taken. `None` stands for all others.
    pub fn times(&self) -> Vec<(Option<Party>, Duration)> {
        self.0.lock().lanes.times()
    }
}
