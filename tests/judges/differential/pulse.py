"""A clock that slows down with the reference, its disk and this process."""

import asyncio

from .driver import Driver
from .steps import Declare, Publish

BEAT_S = 0.05


class Pulse:
    """Each beat is a pause and a confirmed publish to a quorum queue. All runs share it."""

    def __init__(self, driver: Driver) -> None:
        self.driver = driver
        self.current: asyncio.Task[None] | None = None

    async def wait(self, beats: int) -> None:
        for _ in range(beats):
            if not self.current or self.current.done():
                self.current = asyncio.create_task(self.beat())
            await asyncio.shield(self.current)

    async def beat(self) -> None:
        if not self.driver.queues:
            await self.driver.declare(Declare("pulse", "quorum", max_length=1))
        await asyncio.sleep(BEAT_S)
        await self.driver.publish(Publish("pulse"))
