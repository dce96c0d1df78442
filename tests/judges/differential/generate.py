"""Draws a program from a seed.

Each seed first draws its features and the weights of its steps (swarm testing). A program with
few features gets deeper into their combinations than one with all.
"""

from random import Random
from typing import Any

from . import steps
from .steps import LONG_MS, SHORT_MS, Step

# The share of seeds that have each feature.
FEATURES = {
    "ttl": 0.35,
    "expiration": 0.2,
    "length": 0.35,
    "letters": 0.7,
    "strategy": 0.5,
    "limit": 0.5,
    "priorities": 0.25,
    "expires": 0.1,
    "single": 0.15,
    "several": 0.4,
    "ranks": 0.2,
    "exchanges": 0.4,
    "bursts": 0.4,
    "trickle": 0.6,
    "haste": 0.5,
    "policies": 0.35,
    "bytes": 0.2,
    "bounces": 0.2,
    "streams": 0.15,
    "large": 0.03,
    "misfits": 0.03,
}
USUAL_STEPS = {"publish": 6, "consume": 2, "settle": 9}
OTHER_STEPS = {"get": 2, "stop": 3, "bind": 2, "purge": 1, "end": 1, "declare": 1}
KINDS = ["classic", "quorum", "quorum", "exclusive", "auto-delete"]


class Generator:
    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.features = {name for name, share in FEATURES.items() if self.coin(share)}
        self.kinds = self.random.sample(KINDS, self.pick(1, 2, 3))
        self.kinds += ["stream"] * ("streams" in self.features)
        self.names = list("abcd"[: self.pick(1, 2, 2, 2, 3, 4)])
        self.queues = {name: self.queue(name) for name in self.names}
        self.bindings: list[steps.Bind] = []
        # The kinds of steps whose effect on each queue probably still lasts.
        self.done: dict[str, set[str]] = {}

    def program(self) -> list[Step]:
        weights = USUAL_STEPS | {k: w for k, w in OTHER_STEPS.items() if self.coin()}
        if "large" in self.features:
            weights["subscribe"] = 4
        if "policies" in self.features:
            weights["govern"] = 2
        routes = [
            steps.Bind(n, "dead", n) for n in self.names if self.uses("letters", 1)
        ]
        late = [route for route in routes if self.coin(0.3)]
        self.bindings = [route for route in routes if route not in late]
        program: list[Step] = [*self.queues.values(), *self.bindings]
        program += [self.bind(n) for n in self.names * 2 if self.uses("exchanges")]
        name, count = "a", self.random.randint(8, 22)
        for kind in self.random.choices(list(weights), list(weights.values()), k=count):
            name = name if self.coin(0.75) else self.pick(*self.names)
            program += self.prepared(kind, name)
        return [*program, *late, *map(steps.Drain, self.names)]

    def prepared(self, kind: str, name: str) -> list[Step]:
        """Returns a step, usually after those that give it something to do."""
        done = self.done.setdefault(name, {"declare"})
        wanted = ["declare"]
        if kind in ("settle", "stop"):
            wanted += self.random.sample(["consume", "publish"], 2)
        kinds = [*(k for k in wanted if k not in done and self.coin(0.9)), kind]
        program = [getattr(self, k)(name) for k in kinds]
        done.update(kinds)
        match program[-1]:
            case (
                steps.Delete() | steps.Abandon() | steps.Settle(then="close" | "delete")
            ):
                done.clear()
            case steps.Stop():
                done -= {"consume", "declare"}
            case steps.Settle(verb="ack" | "reject", part="all"):
                done.discard("publish")
        return program

    def coin(self, share: float = 0.5) -> bool:
        return self.random.random() < share

    def pick(self, *values: Any) -> Any:
        return self.random.choice(values)

    def uses(self, feature: str, share: float = 0.6) -> bool:
        return feature in self.features and self.coin(share)

    def maybe(self, feature: str, *values: Any) -> Any:
        return self.pick(*values) if self.uses(feature) else None

    def queue(self, name: str) -> steps.Declare:
        kind = self.pick(*self.kinds)
        if kind == "stream":
            return steps.Declare(name, kind, message_ttl=self.maybe("misfits", LONG_MS))
        values = {
            "max_length_bytes": self.maybe("bytes", 40, 100, 100, 1000),
            "message_ttl": self.maybe("ttl", 0, SHORT_MS, SHORT_MS, LONG_MS),
            "max_length": self.maybe("length", 0, 1, 3, 10, 10, 50),
            "overflow": self.maybe("length", "drop-head", "reject-publish"),
            # The driver renews queues by passive declares, which quorum queues do not count.
            "expires": self.maybe("expires", LONG_MS if kind == "quorum" else 3000),
            "single_active_consumer": self.maybe("single", True),
        }
        if self.uses("bytes"):
            values["overflow"] = self.pick("drop-head", "reject-publish")
        if kind != "quorum" and self.uses("bounces"):
            values["overflow"] = "reject-publish-dlx"
            values["max_length"] = self.pick(1, 3, 10)
        if self.uses("letters", 0.3 if name == self.names[-1] else 0.9):
            exchange = self.pick("", "dead", "dead", self.exchange())
            values["dead_letter_exchange"] = exchange
            if self.coin(0.9):
                others = [other for other in self.names if other != name]
                values["dead_letter_routing_key"] = self.pick(*others or [name])
        if (kind == "quorum") != self.uses("misfits"):
            values["delivery_limit"] = self.maybe("limit", -1, 0, 1, 1, 2, 5)
            if "dead_letter_exchange" in values and self.uses("strategy", 0.8):
                values["dead_letter_strategy"] = "at-least-once"
                values["overflow"] = "reject-publish" if self.coin(0.9) else None
        else:
            values["max_priority"] = self.maybe("priorities", 1, 5, 10)
        if self.uses("misfits", 0.3):
            values["overflow"] = self.pick("reject-publish-dlx", "unknown")
        elif "misfits" not in self.features:
            times = ["before", "layered"] + ["after"] * (kind != "exclusive")
            values["policy"] = self.maybe("policies", *times)
        return steps.Declare(name, kind, **values)

    def exchange(self) -> Any:
        return self.maybe("exchanges", "direct", "fanout", "topic") or ""

    def declare(self, name: str) -> Step:
        return self.queues[name] if self.coin(0.85) else self.queue(name)

    def govern(self, name: str) -> Step:
        length = self.pick(None, 1, 3, 10, 50)
        if self.coin(0.3):
            return steps.Govern(name, length)
        if self.coin(0.3) and self.queues[name].message_ttl in (None, LONG_MS):
            return steps.Govern(name, message_ttl=SHORT_MS)
        return steps.Govern(name, length, self.pick("", "dead"), self.pick(*self.names))

    def bind(self, name: str) -> Step:
        if self.bindings and self.coin(0.25):
            old = self.pick(*self.bindings)
            return steps.Bind(old.queue, old.exchange, old.key, undo=True)
        exchange = self.exchange() or "dead"
        patterns = ["*", "#", "a.#", "*.b"] if exchange == "topic" else []
        key = self.pick(name, *self.names, *patterns)
        self.bindings.append(steps.Bind(name, exchange, key))
        return self.bindings[-1]

    def publish(self, name: str) -> Step:
        if self.uses("large", 0.4):
            return steps.Publish(name, "fanout", size=self.pick(200_000, 1 << 20))
        return steps.Publish(
            name,
            self.exchange(),
            count=self.maybe("bursts", 40, 100, 100, 300) or self.pick(1, 2, 5, 12, 30),
            size=self.maybe("bytes", 5, 10, 30) or 0,
            priority=self.maybe("priorities", 0, 1, 4, 5, 9, 200),
            expiration=self.maybe("expiration", 0, SHORT_MS, LONG_MS),
            mandatory=self.coin(),
            trickle=self.uses("trickle"),
        )

    def consume(self, name: str) -> Step:
        if self.queues[name].kind == "stream":
            return steps.Consume(
                name,
                count=self.maybe("several", 2, 3) or 1,
                prefetch=self.pick(0, 1, 3, 10, 50, 250),
                mode=self.pick("hold", "hold", "ack"),
                offset=self.pick(None, "first", "first", "next", "1h", -1, 3, 20),
            )
        return steps.Consume(
            name,
            count=self.maybe("several", 2, 3, 4) or 1,
            prefetch=self.pick(0, 1, 1, 3, 10, 10, 50, 250, 250),
            mode="hold" if self.coin(0.85) else self.pick("ack", "no-ack"),
            priority=self.maybe("ranks", -1, 1, 5),
        )

    def subscribe(self, name: str) -> Step:
        return steps.Subscribe("fanout", name, self.pick(3, 20, 100))

    def get(self, name: str) -> Step:
        return steps.Get(name, self.pick(1, 2, 6))

    def settle(self, name: str) -> Step:
        verb = self.pick("ack", "reject", "requeue")
        part = self.pick("all", "all", "all", "first", "last", "half", "alternate")
        is_classic = self.queues[name].kind != "quorum"
        if verb != "requeue" and is_classic and self.uses("haste"):
            then = self.pick("close", "close", "delete")
            return steps.Settle(name, verb, part, self.coin(), then=then)
        is_stubborn = verb == "requeue" and part in ("first", "last") and self.coin(0.3)
        rounds = 25 if is_stubborn else self.pick(1, 1, 1, 2, 3)
        return steps.Settle(name, verb, part, self.coin(), rounds)

    def stop(self, name: str) -> Step:
        return steps.Stop(
            name, self.pick("cancel", "close"), self.pick(None, None, 0, 1)
        )

    def purge(self, name: str) -> Step:
        return steps.Purge(name)

    def end(self, name: str) -> Step:
        if self.queues[name].has_short_expiry:
            return steps.Abandon(name)
        return steps.Delete(name, self.coin(0.3), self.coin(0.3))
