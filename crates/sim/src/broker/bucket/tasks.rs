//! The executor of one process. Its tasks wake only by the process's events, and end with it.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, Wake, Waker};

use futures::future::{AbortHandle, LocalBoxFuture, abortable, join};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tidelog_archive::{points, tier};
use tidelog_cluster::Command;

use super::hosts::Host;
use super::reads::download;
use super::state::Job;
use crate::broker::Process;
use crate::context::Context;
use crate::message::Message;

pub(crate) struct Tasks {
    host: Rc<Host>,
    running: FuturesUnordered<LocalBoxFuture<'static, ()>>,
    flag: Arc<Flag>,
    /// The rounds, with the term in which this broker leads the metadata.
    rounds: Option<(u64, AbortHandle)>,
}

/// True if a task is due.
struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Tasks {
    /// Returns `None` in a run without a bucket.
    pub(crate) fn start(context: &Context) -> Option<Self> {
        let host = Rc::new(Host::new(context.config.bucket.clone()?, context));
        let tasks = Self {
            host: Rc::clone(&host),
            running: FuturesUnordered::new(),
            flag: Arc::new(Flag(AtomicBool::new(true))),
            rounds: None,
        };
        tasks.spawn(async move { join(tier::run(&*host), host.member.run(&*host)).await });
        Some(tasks)
    }

    /// Runs the tasks that an event has started or woken, until all of them wait.
    pub(crate) fn run(&mut self, slot: &mut Option<Box<Process>>, context: &mut Context) {
        if context.store.has_short_history {
            self.host.shorten_history();
        }
        while let Some(process) = slot.as_mut().filter(|process| process.ended.is_none()) {
            self.follow_term(
                process
                    .leads_metadata()
                    .filter(|_| context.now >= self.host.config.begins_at),
            );
            for job in process.tiering.jobs.drain(..) {
                self.spawn(perform(Rc::clone(&self.host), job));
            }
            if !self.flag.0.swap(false, Ordering::Relaxed) {
                return;
            }
            let (_loan, waker) = (
                self.host.store.0.lend(slot, context),
                Waker::from(Arc::clone(&self.flag)),
            );
            while self
                .running
                .poll_next_unpin(&mut std::task::Context::from_waker(&waker))
                == Poll::Ready(Some(()))
            {}
            self.host.with(Process::after);
        }
    }

    fn follow_term(&mut self, term: Option<u64>) {
        if let Some((_, rounds)) = self.rounds.take_if(|(own, _)| Some(*own) != term) {
            rounds.abort();
        }
        if let (Some(term), None) = (term, &self.rounds) {
            let host = Rc::clone(&self.host);
            let (rounds, handle) = abortable(async move { points::lead(&*host).await });
            self.rounds = Some((term, handle));
            self.spawn(rounds);
        }
    }

    fn spawn(&self, task: impl Future + 'static) {
        self.running.push(task.map(drop).boxed_local());
        self.flag.wake_by_ref();
    }
}

async fn perform(host: Rc<Host>, job: Job) {
    match job {
        Job::Serve(caller, id, cut, call) => {
            let reply = host
                .member
                .serve(&*host, cut, call)
                .await
                .map_err(|error| error.to_string());
            host.with(|process, context| {
                context.send(
                    process.address,
                    caller.site,
                    Some(caller.incarnation),
                    Message::CutReply(id, reply),
                );
            });
        }
        Job::Download(id, archive, from) => {
            let result = download(&host, id, &archive, from).await;
            host.with(|process, context| {
                process.tiering.downloads.remove(&(id, from));
                if result.is_ok() {
                    process.serve_parked(Some(id), context);
                }
            });
        }
        Job::Claim => {
            if let Ok(Some(claim)) = points::claim(&*host).await {
                host.with(|process, context| process.propose_as_operator(Command::Bucket(claim), context));
            }
        }
    }
}
