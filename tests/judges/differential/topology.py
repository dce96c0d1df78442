"""The reference's queues and bindings between two steps."""

from .driver import Driver
from .outcome import Outcome
from .steps import EXCHANGES, SHORT_MS, Bind, Consume, Govern, Publish, Purge, Step


class Topology:
    def __init__(self, driver: Driver) -> None:
        self.driver, self.queues = driver, driver.queues
        self.bindings: set[Bind] = set()
        self.ready: dict[str, int] = {}
        # The queues whose messages may have expired, or were purged.
        self.thinned: set[str] = set()
        # The queues that may have messages from before their policy's time to live.
        self.spared: set[str] = set()

    def record(self, step: Step, outcome: Outcome) -> None:
        if isinstance(step, Bind) and step.undo:
            self.bindings.discard(Bind(step.queue, step.exchange, step.key))
        elif isinstance(step, Bind):
            self.bindings.add(step)
        elif isinstance(step, Govern) and step.message_ttl:
            if self.ready.get(step.queue) or self.held(step.queue):
                self.spared.add(step.queue)
        elif isinstance(step, Purge):
            self.thinned.add(step.queue)
        elif isinstance(step, Publish) and step.expiration in (0, SHORT_MS):
            self.thinned |= self.targets(step.exchange, step.key)
        self.bindings = {bind for bind in self.bindings if bind.queue in self.queues}
        self.ready = outcome.ready

    def consumers(self, queue: str) -> list[Consume]:
        return [c.consumer for c in self.driver.clients_of(queue) if c.consumer]

    def held(self, queue: str) -> int:
        return sum(len(client.held) for client in self.driver.clients_of(queue))

    def targets(self, exchange: str | None, key: str | None) -> set[str]:
        """Returns at least the queues that a message reaches. Its key may be unknown."""
        if exchange is None:
            return set()
        if not exchange:
            return {queue for queue in self.queues if key in (queue, None)}
        is_direct = EXCHANGES[exchange] == "direct"
        bindings = [bind for bind in self.bindings if bind.exchange == exchange]
        return {b.queue for b in bindings if not is_direct or key in (b.key, None)}

    def letter_targets(self, queue: str) -> set[str]:
        spec = self.queues[queue]
        return self.targets(spec.dead_letter_exchange, spec.dead_letter_routing_key)
