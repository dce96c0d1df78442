"""Turns pika's callbacks into coroutines."""

import asyncio
from collections.abc import Callable
from typing import Any

import pika
from pika.adapters.asyncio_connection import AsyncioConnection

REPLY_TIMEOUT_S = 120


class Refusal(Exception):
    """The end of a channel or connection. Its text is the reply code, if there is one."""

    def __init__(self, reason: BaseException) -> None:
        super().__init__(getattr(reason, "reply_code", repr(reason)))


class Endpoint:
    """A connection or channel, with at most one open request."""

    def __init__(self) -> None:
        self.replies: asyncio.Queue[Any] = asyncio.Queue()
        self.refusal: Refusal | None = None

    def on_close(self, _: object, reason: BaseException) -> None:
        self.refusal = Refusal(reason)
        self.replies.put_nowait(self.refusal)

    async def reply(self) -> Any:
        async with asyncio.timeout(REPLY_TIMEOUT_S):
            reply = await self.replies.get()
        if isinstance(reply, Refusal):
            raise reply
        return reply


class Connection(Endpoint):
    """A connection, whose first reply shows that it is open."""

    def __init__(self, address: str) -> None:
        super().__init__()
        parameters = pika.URLParameters(f"amqp://{address}?heartbeat=0")
        parameters.socket_timeout = parameters.stack_timeout = REPLY_TIMEOUT_S
        self.raw = AsyncioConnection(
            parameters, self.replies.put_nowait, self.on_close, self.on_close
        )

    async def channel(self) -> Channel:
        if self.refusal:
            raise self.refusal
        channel = Channel(self)
        await channel.reply()
        return channel

    def close(self) -> None:
        if self.raw.is_open:
            self.raw.close()


class Channel(Endpoint):
    def __init__(self, connection: Connection) -> None:
        super().__init__()
        self.raw = connection.raw.channel(on_open_callback=self.replies.put_nowait)
        self.raw.add_on_close_callback(self.on_close)

    async def call(self, method: Callable[..., Any], *args: Any, **more: Any) -> Any:
        """Calls a method of `raw`, and returns the server's response."""
        if self.refusal:
            raise self.refusal
        method(*args, **more, callback=self.replies.put_nowait)
        return (await self.reply()).method

    async def close(self) -> None:
        if self.raw.is_open:
            self.raw.close()
            await asyncio.wait_for(self.replies.get(), REPLY_TIMEOUT_S)
