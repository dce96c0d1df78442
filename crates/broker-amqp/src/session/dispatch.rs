//! Runs the methods of a channel in their order.

use std::mem;
use std::sync::Arc;

use futures::FutureExt as _;
use tidelog_amqp::channel::{Mode, Verdict};
use tidelog_amqp::{Command, Error, Method, MethodKind, ReplyCode};
use tidelog_types::Refusal;

use super::Session;
use super::exchanges::Change;
use super::state::{Phase, Task};
use crate::convert::error_of;

/// The most long calls of a connection. Further ones wait as methods, which take far less memory.
const MAX_LONG_CALLS: usize = 64;

/// True if a method may need a long call.
const fn may_call(method: &Method) -> bool {
    matches!(
        method,
        Method::BasicConsume(_)
            | Method::BasicGet(_)
            | Method::ExchangeDeclare(_)
            | Method::ExchangeDelete(_)
            | Method::ExchangeBind(_)
            | Method::ExchangeUnbind(_)
            | Method::QueueBind(_)
            | Method::QueueUnbind(_)
            | Method::QueueDeclare(_)
            | Method::QueuePurge(_)
            | Method::QueueDelete(_)
    )
}

impl Session {
    pub(super) fn run_channels(&mut self) {
        while self.long_calls < MAX_LONG_CALLS
            && self.may_work()
            && let Some(number) = self.callers.pop_front()
        {
            if let Some(channel) = self.channels.get_mut(&number) {
                channel.awaits_call = false;
                self.run_channel(number);
            }
        }
        while self.may_work()
            && let Some(number) = self.runnable.pop_front()
        {
            if let Some(channel) = self.channels.get_mut(&number) {
                channel.is_runnable = false;
                self.run_channel(number);
            }
        }
    }

    /// Runs tasks until one must wait. The end of that wait wakes the channel.
    pub(super) fn run_channel(&mut self, number: u16) {
        while self.may_work() {
            let Some(task) = self.next_task(number) else {
                return self.advance_closing(number);
            };
            if let Err(error) = self.run_task(number, task) {
                self.fail_method(number, &error);
            }
        }
        self.wake(number);
    }

    fn next_task(&mut self, number: u16) -> Option<Task> {
        let channel = self.channels.get_mut(&number)?;
        if channel.is_busy || channel.phase != Phase::Open {
            return None;
        }
        let may_begin = match channel.backlog.front()? {
            Task::Command(command) if self.long_calls >= MAX_LONG_CALLS && may_call(&command.method) => {
                if !mem::replace(&mut channel.awaits_call, true) {
                    self.callers.push_back(number);
                }
                false
            }
            Task::Command(Command {
                method: Method::QueueDeclare(declare),
                ..
            }) => {
                channel.rules.is_flushed()
                    && !self
                        .memory
                        .delays(number, &self.client.vhost.queue(&declare.queue))
            }
            Task::Command(command) => channel.rules.may_begin(command.method.kind()),
            Task::Refuse(_) | Task::Publish(_) | Task::Notice(_) => true,
            Task::Flush | Task::CommitVerdicts | Task::Reply(_) => channel.rules.is_flushed(),
        };
        if !may_begin {
            return None;
        }
        let (task, size_bytes) = channel.backlog.pop()?;
        channel.method_bytes = size_bytes;
        match &task {
            Task::Command(Command { method, .. }) => {
                (channel.method, channel.is_no_wait) = (Some(method.kind()), method.is_no_wait());
            }
            Task::Refuse(_) => channel.method = Some(MethodKind::BasicPublish),
            _ => {}
        }
        self.touched.insert(number);
        Some(task)
    }

    fn run_task(&mut self, number: u16, task: Task) -> Result<(), Error> {
        // A method sees every message that was confirmed before it, or published on its channel.
        self.collect_mail();
        match task {
            Task::Command(command) if may_call(&command.method) => self.run_when_current(number, command),
            Task::Command(command) => self.run_command(number, command),
            Task::Refuse(error) => Err(error),
            Task::Publish(publication) => self.send(number, publication),
            Task::Flush => Ok(()),
            Task::CommitVerdicts => {
                let all = self.channel(number)?.rules.commit_verdicts();
                self.apply(number, all);
                self.reply_when_flushed(number, Method::TxCommitOk)
            }
            Task::Reply(reply) => self.reply(number, &reply),
            Task::Notice(notice) => {
                self.output.method(number, &notice);
                Ok(())
            }
        }
    }

    /// A broker that is cut off must not answer by old metadata, as with 404 for a new queue (A3).
    fn run_when_current(&mut self, number: u16, command: Command) -> Result<(), Error> {
        let Some(wait) = self.client.exchanges.lease_wait() else {
            return self.run_command(number, command);
        };
        self.long_calls += 1;
        self.call(number, wait.map(Ok), move |session, ()| {
            session.long_calls -= 1;
            if session.channel(number)?.phase != Phase::Open {
                return Ok(());
            }
            session.collect_mail();
            session.run_command(number, command)
        })
    }

    fn run_command(&mut self, number: u16, command: Command) -> Result<(), Error> {
        match command.method {
            Method::BasicPublish(publish) => self.publish(number, publish, command.content),
            Method::BasicAck(ack) => self.settle(number, ack.tag, ack.multiple, Verdict::Accept),
            Method::BasicNack(nack) => {
                self.settle(number, nack.tag, nack.multiple, Verdict::of_refusal(nack.requeue))
            }
            Method::BasicReject(reject) => {
                self.settle(number, reject.tag, false, Verdict::of_refusal(reject.requeue))
            }
            Method::BasicRecover(requeue) | Method::BasicRecoverAsync(requeue) => {
                self.recover(number, requeue)
            }
            Method::BasicQos(qos) => self.set_prefetch(number, &qos),
            // No message could reach the client.
            Method::BasicConsume(_) | Method::BasicGet(_) if self.output.is_closed => Ok(()),
            Method::BasicConsume(consume) => self.consume(number, consume),
            Method::BasicGet(get) => self.get(number, get),
            Method::BasicCancel(cancel) => self.cancel(number, cancel.consumer_tag),
            Method::ExchangeDeclare(declare) => self.declare_exchange(number, declare),
            Method::ExchangeDelete(delete) => self.delete_exchange(number, delete),
            Method::ExchangeBind(bind) => self.bind_exchange(number, Change::Bind, bind),
            Method::ExchangeUnbind(bind) => self.bind_exchange(number, Change::Unbind, bind),
            Method::QueueBind(bind) => self.bind_queue(number, Change::Bind, bind),
            Method::QueueUnbind(unbind) => self.bind_queue(number, Change::Unbind, unbind.into()),
            Method::QueueDeclare(declare) => self.declare_queue(number, declare),
            Method::QueuePurge(purge) => self.purge_queue(number, purge.queue),
            Method::QueueDelete(delete) => self.delete_queue(number, delete),
            other => self.run_channel_method(number, &other),
        }
    }

    /// Runs a method that concerns only the channel itself.
    fn run_channel_method(&mut self, number: u16, method: &Method) -> Result<(), Error> {
        let channel = self.channel(number)?;
        let reply = match method {
            Method::ConfirmSelect(_) => channel
                .rules
                .select(Mode::Confirm)
                .map(|()| Method::ConfirmSelectOk),
            Method::TxSelect => channel
                .rules
                .select(Mode::Transaction)
                .map(|()| Method::TxSelectOk),
            Method::TxRollback => channel.rules.rollback().map(|()| Method::TxRollbackOk),
            Method::TxCommit => return self.commit(number),
            Method::ChannelFlow(true) => Ok(Method::ChannelFlowOk(true)),
            Method::ChannelFlow(false) => Err(ReplyCode::NotImplemented.because("active=false")),
            Method::ChannelClose(_) => {
                channel.begin_closing();
                return Ok(());
            }
            // Some clients answer the broker's `basic.cancel`, although it asks for no answer.
            Method::BasicCancelOk(_) | Method::ChannelCloseOk => return Ok(()),
            Method::ChannelOpen => Err(ReplyCode::ChannelError.because("second 'channel.open' seen")),
            other => {
                let text = format!("a client cannot send {} on channel {number}", other.kind().name());
                Err(ReplyCode::CommandInvalid.because(text))
            }
        };
        self.reply(number, &reply?)
    }

    fn commit(&mut self, number: u16) -> Result<(), Error> {
        let channel = self.channel(number)?;
        let all = channel.rules.commit_publishes()?;
        channel.backlog.push_front(Task::CommitVerdicts, 0);
        for publication in all.into_iter().rev() {
            let size_bytes = publication.size_bytes();
            channel.backlog.push_front(Task::Publish(publication), size_bytes);
        }
        Ok(())
    }

    /// Answers the channel's current method, unless that has `no-wait`.
    pub(super) fn reply(&mut self, number: u16, reply: &Method) -> Result<(), Error> {
        if !self.channel(number)?.is_no_wait {
            self.output.method(number, reply);
        }
        Ok(())
    }

    /// Answers once the settlements that the current method has caused are replicated.
    pub(super) fn reply_when_flushed(&mut self, number: u16, reply: Method) -> Result<(), Error> {
        self.channel(number)?.backlog.push_front(Task::Reply(reply), 0);
        Ok(())
    }

    /// Starts a job that the channel's later methods wait for.
    pub(super) fn call<T: Send + 'static>(
        &mut self,
        number: u16,
        work: impl Future<Output = Result<T, Refusal>> + Send + 'static,
        then: impl FnOnce(&mut Self, T) -> Result<(), Error> + Send + 'static,
    ) -> Result<(), Error> {
        self.channel(number)?.is_busy = true;
        self.spawn(work, move |session, result| {
            if let Ok(channel) = session.channel(number) {
                channel.is_busy = false;
            }
            session.wake(number);
            let result = result.map_err(error_of).and_then(|value| then(session, value));
            if let Err(error) = result {
                session.fail_method(number, &error);
            }
        });
        Ok(())
    }

    /// Like [`Self::call`], on the threads for long work. One such call needs no lease.
    pub(super) fn long_call<T: Send + 'static>(
        &mut self,
        number: u16,
        work: impl Future<Output = Result<T, Refusal>> + Send + 'static,
        then: impl FnOnce(&mut Self, T) -> Result<(), Error> + Send + 'static,
    ) -> Result<(), Error> {
        self.long_call_unless_closed(number, work, |session, result| {
            result.map_or(Ok(()), |result| then(session, result.map_err(error_of)?))
        })
    }

    /// Gives `None` if the channel has closed before the call had its lease.
    pub(super) fn long_call_unless_closed<T: Send + 'static>(
        &mut self,
        number: u16,
        work: impl Future<Output = T> + Send + 'static,
        then: impl FnOnce(&mut Self, Option<T>) -> Result<(), Error> + Send + 'static,
    ) -> Result<(), Error> {
        let closing = self.channel(number)?.closing.clone();
        let (client, is_first, work) = (Arc::clone(&self.client), self.long_calls == 0, Box::pin(work));
        self.long_calls += 1;
        let running = async move {
            let (resources, party) = (&client.resources, client.caller.party());
            let _lease = if is_first {
                None
            } else {
                Some(
                    closing
                        .run_until_cancelled(resources.long_calls.take(&party, 1))
                        .await?,
                )
            };
            Some(resources.cpu.run(&party, work).await)
        };
        self.call(number, running.map(Ok), move |session, result| {
            session.long_calls -= 1;
            then(session, result)
        })
    }

    /// Runs a long call whose result is the reply.
    pub(super) fn reply_with(
        &mut self,
        number: u16,
        work: impl Future<Output = Result<Method, Refusal>> + Send + 'static,
    ) -> Result<(), Error> {
        self.long_call(number, work, move |session, reply| session.reply(number, &reply))
    }

    fn fail_method(&mut self, number: u16, error: &Error) {
        let method = self.channels.get(&number).and_then(|channel| channel.method);
        self.fail(number, error, method);
    }
}
