"""Performs steps at one server, under a prefix that no other run has."""

import asyncio
import uuid
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from typing import Any, Self

from pika.exceptions import AMQPError
from pika.spec import Basic, BasicProperties

from . import steps
from .channel import Channel, Connection, Refusal
from .client import Client
from .outcome import Outcome, ranges
from .policies import Policies, Values, divide

# The name under which the queues of all subscribers are compared.
SUBSCRIBERS = "subscribers"
EXPIRY_ATTEMPTS = 3
FAILURES = (Refusal, AMQPError, TimeoutError)


@dataclass
class Server:
    """The addresses of AMQP's listeners, and of the management API."""

    amqp: list[str]
    api: str


class Driver:
    def __init__(self, server: Server, pace: int) -> None:
        self.addresses, self.pace = server.amqp, pace
        self.policies = Policies(server.api)
        self.prefix = f"j{uuid.uuid4().hex[:12]}."
        self.outcome = Outcome()
        self.connections: list[Connection] = []
        self.idle: list[Channel] = []
        self.exchanges: set[str] = set()
        self.queues: dict[str, steps.Declare] = {}
        self.renewals: dict[str, asyncio.Task[None]] = {}
        self.clients: list[Client] = []
        self.client_count = self.message_count = 0

    async def __aenter__(self) -> Self:
        for address in self.addresses:
            await self.connect(address)
        self.sender = sender = await self.connections[-1].channel()
        await sender.call(sender.raw.confirm_delivery, sender.replies.put_nowait)
        sender.raw.add_on_return_callback(
            lambda _, method, *__: self.note(f"return {method.reply_code}")
        )
        return self

    async def __aexit__(self, *_: object) -> None:
        for renewal in self.renewals.values():
            renewal.cancel()
        with suppress(*FAILURES):
            for queue in self.queues:
                await self.call("queue_delete", queue)
            for exchange in self.exchanges:
                await self.call("exchange_delete", exchange)
        await self.policies.clear()
        for connection in self.connections:
            connection.close()

    def clients_of(self, queue: str) -> list[Client]:
        return [client for client in self.clients if client.queue == queue]

    def chosen(self, step: steps.Settle | steps.Stop) -> dict[Client, list[int]]:
        """Returns the clients that a step concerns, each with the tags that it gives up.

        Messages are chosen by number, so it does not matter which consumer has them.
        """
        clients = self.clients_of(step.queue)
        if isinstance(step, steps.Stop):
            clients = clients if step.index is None else clients[step.index :][:1]
            return {c: list(c.held) if step.verb == "close" else [] for c in clients}
        held = [(client, tag) for client in clients for tag in client.held]
        held.sort(key=lambda pair: pair[0].held[pair[1]])
        parts = {"all": held, "first": held[:1], "last": held[-1:]}
        parts |= {"half": held[: len(held) // 2], "alternate": held[::2]}
        tags: dict[Client, list[int]] = {}
        for client, tag in parts[step.part]:
            tags.setdefault(client, []).append(tag)
        return tags

    async def perform(self, step: steps.Step) -> None:
        try:
            await getattr(self, type(step).__name__.lower())(step)
        except FAILURES as error:
            self.note(repr(error))

    async def observe(self) -> Outcome:
        counts = await asyncio.gather(*map(self.count, self.queues))
        self.outcome.ready = {
            q: n for q, n in zip(self.queues, counts) if n is not None
        }
        for client in [client for client in self.clients if client.channel.refusal]:
            self.note(f"a client of {client.queue} ended with {client.channel.refusal}")
            self.clients.remove(client)
        return self.outcome

    def end_step(self) -> Outcome:
        """Returns the step's outcome. Later events count for the next step."""
        outcome, self.outcome = self.outcome, Outcome()
        for queue in self.queues.keys() - outcome.ready.keys():
            del self.queues[queue]
            self.clients = [client for client in self.clients if client.queue != queue]
        return outcome

    async def values(self, step: steps.Declare) -> tuple[Values, dict[str, Values]]:
        """Returns a queue's arguments without their `x-`, and its policies."""
        fields = list(asdict(step).items())[3:]
        values = {k.replace("_", "-"): v for k, v in fields if v is not None}
        if step.kind in ("quorum", "stream"):
            values["queue-type"] = step.kind
        if exchange := step.dead_letter_exchange:
            values["dead-letter-exchange"] = await self.exchange(exchange)
        if key := step.dead_letter_routing_key:
            values["dead-letter-routing-key"] = self.prefix + key
        for name in values.keys() & {"message-ttl", "expires"}:
            values[name] *= self.pace
        return divide(values, step.policy == "layered") if step.policy else (values, {})

    async def govern(self, step: steps.Govern) -> None:
        new = {k: v for k, v in asdict(step).items() if v or k != "message_ttl"}
        spec = self.queues[step.queue] = replace(self.queues[step.queue], **new)
        await self.policies.set(self.prefix + step.queue, (await self.values(spec))[1])

    async def declare(self, step: steps.Declare) -> None:
        values, policies = await self.values(step)
        name, is_new = self.prefix + step.queue, step.queue not in self.queues
        if is_new:
            await self.policies.set(name, {} if step.policy == "after" else policies)
        await self.call(
            "queue_declare",
            step.queue,
            durable=step.kind != "exclusive",
            exclusive=step.kind == "exclusive",
            auto_delete=step.kind == "auto-delete",
            arguments={f"x-{key}": value for key, value in values.items()},
        )
        if is_new and step.policy == "after":
            await self.policies.set(name, policies)
        self.queues.setdefault(step.queue, step)
        if step.has_short_expiry and step.queue not in self.renewals:
            self.renewals[step.queue] = asyncio.create_task(self.renew(step.queue))

    async def bind(self, step: steps.Bind) -> None:
        method = "queue_unbind" if step.undo else "queue_bind"
        exchange = await self.exchange(step.exchange)
        await self.call(method, step.queue, exchange, self.prefix + step.key)

    async def publish(self, step: steps.Publish) -> None:
        exchange, key = await self.exchange(step.exchange), self.prefix + step.key
        properties = BasicProperties(delivery_mode=2, priority=step.priority)
        if step.expiration is not None:
            properties.expiration = str(step.expiration)
        # A message's number is also the tag of its confirm.
        waiting, nacked = set(), set()
        for _ in range(step.count):
            self.message_count += 1
            waiting.add(self.message_count)
            body = str(self.message_count).encode().ljust(step.size)
            self.sender.raw.basic_publish(
                exchange, key, body, properties, step.mandatory
            )
            if step.trickle and self.message_count % 8 == 0:
                await asyncio.sleep(0.001)
        while waiting:
            confirm = (await self.sender.reply()).method
            last = confirm.delivery_tag
            tags = (
                {tag for tag in waiting if tag <= last} if confirm.multiple else {last}
            )
            waiting -= tags
            if isinstance(confirm, Basic.Nack):
                nacked |= tags
        if nacked:
            self.note(f"nack {ranges(sorted(nacked))}")

    async def consume(self, step: steps.Consume) -> None:
        for _ in range(step.count):
            client = await self.client(step.queue)
            await client.consume(step, self.prefix + step.queue)

    async def subscribe(self, step: steps.Subscribe) -> None:
        exchange = await self.exchange(step.exchange)
        for _ in range(step.count):
            # At one broker, the subscribers share its memory.
            connection = await self.connect(self.addresses[0])
            client = await self.client(SUBSCRIBERS, connection)
            call, raw = client.channel.call, client.channel.raw
            name = (await call(raw.queue_declare, "", exclusive=True)).queue
            await call(raw.queue_bind, name, exchange, self.prefix + step.key)
            await client.consume(steps.Consume(SUBSCRIBERS, mode="no-ack"), name)

    async def get(self, step: steps.Get) -> None:
        await (await self.client(step.queue)).get(step.count)

    async def settle(self, step: steps.Settle) -> None:
        for client, tags in self.chosen(step).items():
            client.settle(step, tags)
            if step.then == "delete":
                channel = client.channel
                await channel.call(channel.raw.queue_delete, self.prefix + step.queue)
        if step.then == "close":
            await self.stop(steps.Stop(step.queue, "close"))

    async def stop(self, step: steps.Stop) -> None:
        clients = list(self.chosen(step))
        await self.cancel(clients)
        for client in clients if step.verb == "close" else []:
            self.clients.remove(client)
            await client.channel.close()

    async def purge(self, step: steps.Purge) -> None:
        reply = await self.call("queue_purge", step.queue)
        self.note(f"purged {reply.message_count}")

    async def delete(self, step: steps.Delete) -> None:
        reply = await self.call(
            "queue_delete", step.queue, step.if_unused, step.if_empty
        )
        self.note(f"deleted {self.counted(step.queue, reply)}")

    async def abandon(self, step: steps.Abandon) -> None:
        self.renewals.pop(step.queue).cancel()
        # Each look at the queue renews it.
        for _ in range(EXPIRY_ATTEMPTS):
            await asyncio.sleep(
                2 * self.pace * (self.queues[step.queue].expires or 0) / 1000
            )
            if await self.count(step.queue) is None:
                return

    async def drain(self, step: steps.Drain) -> None:
        others = self.clients_of(step.queue)
        taker = steps.Consume(step.queue, mode="no-ack")
        if step.queue in self.queues and self.queues[step.queue].kind == "stream":
            taker = steps.Consume(step.queue, prefetch=100, mode="ack", offset="first")
        await self.consume(taker)
        await self.cancel(others)
        await self.settle(steps.Settle(step.queue, "ack", multiple=True))

    async def cancel(self, clients: list[Client]) -> None:
        # A single active consumer goes last, so that none of the others takes over.
        for client in sorted(clients, key=lambda client: len(client.held)):
            await client.cancel()

    def note(self, reply: str) -> None:
        self.outcome.replies.append(reply)

    async def connect(self, address: str) -> Connection:
        connection = Connection(address)
        self.connections.append(connection)
        await connection.reply()
        return connection

    async def client(self, queue: str, connection: Connection | None = None) -> Client:
        self.client_count += 1
        is_exclusive = queue in self.queues and self.queues[queue].kind == "exclusive"
        index = 0 if is_exclusive else self.client_count % len(self.addresses)
        channel = await (connection or self.connections[index]).channel()
        client = Client(
            self.client_count, queue, channel, self.prefix, lambda: self.outcome
        )
        self.clients.append(client)
        return client

    async def call(self, method: str, name: str, *args: Any, **more: Any) -> Any:
        """Calls a method of a queue or exchange, on a channel that a refusal may close."""
        channel = self.idle.pop() if self.idle else await self.connections[0].channel()
        function = getattr(channel.raw, method)
        reply = await channel.call(function, self.prefix + name, *args, **more)
        self.idle.append(channel)
        return reply

    async def exchange(self, name: str) -> str:
        """Declares an exchange at its first use, and returns its full name."""
        if name and name not in self.exchanges:
            await self.call(
                "exchange_declare", name, steps.EXCHANGES[name], durable=True
            )
            self.exchanges.add(name)
        return name and self.prefix + name

    async def count(self, queue: str) -> int | None:
        try:
            reply = await self.call("queue_declare", queue, passive=True)
        except FAILURES as error:
            if error.args != (404,) and repr(error) not in self.outcome.replies:
                self.note(repr(error))
            return None
        return self.counted(queue, reply)

    def counted(self, queue: str, reply: Any) -> int:
        """Returns a reply's number of messages. RabbitMQ's is seconds old for a stream."""
        is_stream = queue in self.queues and self.queues[queue].kind == "stream"
        return 0 if is_stream else int(reply.message_count)

    async def renew(self, queue: str) -> None:
        while True:
            await asyncio.sleep(0.5 * self.pace)
            if queue in self.queues:
                await self.count(queue)
