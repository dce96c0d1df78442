//! The tasks' way to their process, and to the store.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use futures::channel::oneshot;
use tidelog_archive::objects::{BucketError, FailureKind, ObjectName};

use crate::broker::{Process, Timer};
use crate::context::{Context, SimEvent};
use crate::recorder::{Options, Recorder};
use crate::store::{Access, Contents, Edit, Store};

/// Number of cached objects at which the cache is emptied.
const MAX_CACHED: usize = 64;

/// A future cannot keep a borrow between polls, so the process and the context move in here for
/// each poll. An unused context stands in for the other.
pub(super) struct Machine {
    parts: RefCell<(Option<Box<Process>>, Option<Context>)>,
    /// The process's clock, which a procedure may read while it has a replica.
    pub(super) now: Cell<Duration>,
    cached: RefCell<BTreeSet<ObjectName>>,
}

/// Gives the parts back when it is dropped, so that a panic keeps its history.
pub(super) struct Loan<'a>(&'a Machine, &'a mut Option<Box<Process>>, &'a mut Context);

impl Loan<'_> {
    fn swap(&mut self) {
        let mut parts = self.0.parts.borrow_mut();
        std::mem::swap(&mut parts.0, self.1);
        // With debug assertions, `swap` is many times slower for a value this large.
        parts.1 = parts.1.take().map(|own| std::mem::replace(self.2, own));
    }
}

impl Drop for Loan<'_> {
    fn drop(&mut self) {
        self.swap();
    }
}

fn failure(kind: FailureKind) -> BucketError {
    BucketError::new(kind, kind.name())
}

impl Machine {
    pub(super) fn new(context: &Context) -> Self {
        let unused = Context::new(
            context.random.clone(),
            (*context.config).clone(),
            Recorder::new(Options::default()),
        );
        Self {
            parts: RefCell::new((None, Some(unused))),
            now: Cell::default(),
            cached: RefCell::default(),
        }
    }

    pub(super) fn lend<'a>(
        &'a self,
        process: &'a mut Option<Box<Process>>,
        context: &'a mut Context,
    ) -> Loan<'a> {
        let mut loan = Loan(self, process, context);
        loan.swap();
        self.now.set(self.with(|process, context| process.local(context)));
        loan
    }

    pub(super) fn with<T>(&self, act: impl FnOnce(&mut Process, &mut Context) -> T) -> T {
        let (Some(process), Some(context)) = &mut *self.parts.borrow_mut() else {
            unreachable!("tasks run only during a loan")
        };
        act(process, context)
    }

    pub(super) async fn sleep(&self, time: Duration) {
        let (wake, woken) = oneshot::channel();
        self.with(|process, context| process.schedule(time, Timer::Wake(wake), context));
        woken.await.expect("a timer is dropped only with its process");
    }

    /// Reads the disk. Other events may come before and after that.
    pub(super) async fn on_disk<T>(&self, read: impl FnOnce(&Process) -> T) -> T {
        self.disk_delay().await;
        let found = self.with(|process, _| read(process));
        self.disk_delay().await;
        found
    }

    async fn disk_delay(&self) {
        let delay = self.with(|_, context| match context.random.below(200) {
            0 => Some(context.random.millis(5, 400)),
            1..20 => Some(context.random.micros(100, 3000)),
            _ => None,
        });
        if let Some(delay) = delay {
            self.sleep(delay).await;
        }
    }

    fn fail(&self, kind: FailureKind) -> BucketError {
        self.with(|_, context| context.history.stats.failed_requests += 1);
        failure(kind)
    }
}

impl Access for Machine {
    async fn look<T>(&self, look: impl FnOnce(&Store) -> T) -> Result<T, BucketError> {
        let course = self.with(|process, context| {
            context
                .store
                .draw_course(process.broker, None, context.now, &mut context.random)
        });
        self.sleep(course.took / 2).await;
        let found = self.with(|_, context| look(&context.store));
        self.sleep(course.took / 2).await;
        course.failure.map_or(Ok(found), |kind| Err(self.fail(kind)))
    }

    async fn get<T>(
        &self,
        name: ObjectName,
        may_cache: bool,
        part: impl FnOnce(&Contents) -> Option<T>,
    ) -> Result<T, BucketError> {
        let is_cached = may_cache && self.cached.borrow().contains(&name);
        if !is_cached && !self.look(|store| store.listing.contains_key(&name)).await? {
            return Err(failure(FailureKind::Missing));
        }
        let mut cached = self.cached.borrow_mut();
        if cached.len() >= MAX_CACHED {
            cached.clear();
        }
        cached.insert(name);
        self.with(|_, context| part(&context.store.contents[&name]))
            .ok_or_else(|| failure(FailureKind::Damaged))
    }

    async fn edit(&self, edit: Edit) -> Result<(), BucketError> {
        let written = match &edit {
            Edit::Put(name, _) => Some(*name),
            Edit::Delete(_) => None,
        };
        let course = self.with(|process, context| {
            let course = context
                .store
                .draw_course(process.broker, written, context.now, &mut context.random);
            if let Some(after) = course.effect {
                context.history.stats.late_edits += u64::from(after > course.took);
                context.later(after, SimEvent::Store { edit: Box::new(edit) });
            }
            course
        });
        self.sleep(course.took).await;
        match (course.failure, written) {
            (Some(kind), _) => return Err(self.fail(kind)),
            // A write is read back.
            (_, Some(name)) if !self.with(|_, context| context.store.listing.contains_key(&name)) => {
                return Err(self.fail(FailureKind::Unavailable));
            }
            _ => {}
        }
        Ok(())
    }
}
