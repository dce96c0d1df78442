"""Stories for FastStream and taskiq."""

import asyncio
from contextlib import aclosing

from faststream.rabbit import Channel, RabbitBroker, RabbitQueue
from faststream.rabbit import QueueType as StreamType
from kit import URL, equal, run, unique
from taskiq_aio_pika import AioPikaBroker, Exchange, Queue, QueueType


async def streams():
    """Each subscriber reads from its own offset, and no ack removes a message."""
    stream = RabbitQueue(unique("events"), StreamType.STREAM, durable=True)
    async with RabbitBroker(URL, logger=None) as sender:
        await sender.declare_queue(stream)
        for number in range(30):
            await sender.publish(number, stream)
        for offset, first in [("first", 0), (12, 12), ("next", 32)]:
            await read(sender, stream, offset, first)


async def read(sender, stream, offset, first):
    broker = RabbitBroker(URL, logger=None, default_channel=Channel(prefetch_count=5))
    received = asyncio.Queue()
    subscriber = broker.subscriber(stream, consume_args={"x-stream-offset": offset})

    @subscriber
    async def handle(number: int):
        received.put_nowait(number)

    # FastStream 0.7.8 sets this only after it has begun to consume, and ignores the deliveries
    # that come before. That also happens at RabbitMQ.
    subscriber.running = True
    await broker.start()
    last = 30 + ["first", 12, "next"].index(offset)
    await sender.publish(last, stream)
    found = [await received.get() for _ in range(first, last + 1)]
    await broker.stop()
    equal(sorted(found), list(range(first, last + 1)))


async def tasks_in_order(labels, queue, count=None, **settings):
    """Sends a task with each set of labels. Returns their numbers in the order of arrival."""
    broker = AioPikaBroker(
        URL,
        qos=1,
        exchange=Exchange(name=unique("tasks")),
        task_queues=[queue],
        dead_letter_queue=Queue(name=unique("dead")),
        **settings,
    )
    broker.is_worker_process = True
    task = broker.register_task(lambda _: None, "work")
    await broker.startup()
    for number, own in enumerate(labels):
        await task.kicker().with_labels(**own).kiq(number)
    numbers = []
    async with aclosing(broker.listen()) as messages:
        for _ in labels[:count]:
            message = await anext(messages)
            numbers += broker.formatter.loads(message.data).args
            await message.ack()
    await broker.shutdown()
    return numbers


async def priorities():
    queue = Queue(name=unique("tasks"), type=QueueType.CLASSIC, max_priority=10)
    labels = [{"priority": priority} for priority in [1, 9, 5, 9]]
    equal(await tasks_in_order(labels, queue), [1, 3, 2, 0])


async def quorum_priorities():
    """The default queue is a quorum queue, which knows a normal and a high priority."""
    labels = [{"priority": priority} for priority in [1, 9, 9]]
    equal(await tasks_in_order(labels, Queue(name=unique("tasks"))), [1, 2, 0])


async def delayed():
    labels = [{"delay": 3600}, {"delay": 1}]
    queue = Queue(name=unique("tasks"))
    sent = tasks_in_order(labels, queue, 1, delayed_message_exchange_plugin=True)
    equal(await sent, [1])


run(lambda name: asyncio.run(globals()[name]()))
