"""The steps of a program, and their text: one call a line, without default values."""

import ast
from dataclasses import dataclass, fields
from typing import Literal, get_args

# The exchanges that a program can use, with their types.
EXCHANGES = {"direct": "direct", "fanout": "fanout", "topic": "topic", "dead": "direct"}
# A TTL ends either within its step, or after the program.
SHORT_MS, LONG_MS = 200, 3_600_000


@dataclass(frozen=True)
class Declare:
    """Declares a queue. Each field after `policy` is the argument of that name."""

    queue: str
    kind: Literal["classic", "quorum", "exclusive", "auto-delete", "stream"] = "classic"
    # If set, policies give the queue its values. They are set before or after the declaration.
    policy: Literal["before", "after", "layered"] | None = None
    message_ttl: int | None = None
    max_length: int | None = None
    max_length_bytes: int | None = None
    overflow: str | None = None
    dead_letter_exchange: str | None = None
    dead_letter_routing_key: str | None = None
    dead_letter_strategy: str | None = None
    delivery_limit: int | None = None
    max_priority: int | None = None
    expires: int | None = None
    single_active_consumer: bool | None = None

    @property
    def has_short_ttl(self) -> bool:
        return self.message_ttl is not None and self.message_ttl <= SHORT_MS

    @property
    def has_short_expiry(self) -> bool:
        return self.expires is not None and self.expires < LONG_MS

    @property
    def limit(self) -> int | None:
        """The least length at which the queue may be full."""
        return self.max_length if self.max_length_bytes is None else 0

    @property
    def drops_head(self) -> bool:
        return self.limit is not None and "reject" not in (self.overflow or "")

    @property
    def sheds(self) -> bool:
        """True if a new message can cause a dead letter at once."""
        bounces = self.limit is not None and self.overflow == "reject-publish-dlx"
        return self.has_short_ttl or self.drops_head or bounces

    @property
    def retries_letters(self) -> bool:
        is_asked = self.dead_letter_strategy == "at-least-once"
        return is_asked and self.overflow == "reject-publish"


@dataclass(frozen=True)
class Govern:
    """Changes these values in the policies of a queue that has some."""

    queue: str
    max_length: int | None = None
    dead_letter_exchange: str | None = None
    dead_letter_routing_key: str | None = None
    # The time to live stays as it is if none is given.
    message_ttl: int | None = None


@dataclass(frozen=True)
class Bind:
    queue: str
    exchange: str
    key: str
    undo: bool = False


@dataclass(frozen=True)
class Publish:
    """Sends a burst of numbered messages, and then waits for their confirms."""

    key: str
    exchange: str = ""
    count: int = 1
    size: int = 0
    priority: int | None = None
    expiration: int | None = None
    mandatory: bool = False
    # True if the burst leaves in several writes.
    trickle: bool = False


@dataclass(frozen=True)
class Consume:
    """Starts consumers, each on its own channel."""

    queue: str
    count: int = 1
    prefetch: int = 0
    mode: Literal["hold", "ack", "no-ack"] = "hold"
    priority: int | None = None
    # The place in a stream.
    offset: int | str | None = None

    @property
    def has_racy_room(self) -> bool:
        """True if acks make room during a burst. Quorum queues also limit `no-ack`."""
        return self.mode != "hold" and self.prefetch > 0


@dataclass(frozen=True)
class Subscribe:
    """Starts consumers, each with its own connection and exclusive queue."""

    exchange: str
    key: str
    count: int = 1


@dataclass(frozen=True)
class Get:
    """Gets messages on a new channel, and holds them."""

    queue: str
    count: int = 1


@dataclass(frozen=True)
class Settle:
    """Answers a part of a queue's held messages. `then` follows without a pause."""

    queue: str
    verb: Literal["ack", "reject", "requeue"]
    part: Literal["all", "first", "last", "half", "alternate"] = "all"
    multiple: bool = False
    rounds: int = 1
    then: Literal["close", "delete"] | None = None


@dataclass(frozen=True)
class Stop:
    """Stops the client of a queue that has this index, or all of them."""

    queue: str
    verb: Literal["cancel", "close"]
    index: int | None = None


@dataclass(frozen=True)
class Purge:
    queue: str


@dataclass(frozen=True)
class Delete:
    queue: str
    if_unused: bool = False
    if_empty: bool = False


@dataclass(frozen=True)
class Abandon:
    """Lets a queue expire. Until this step, the driver keeps it in use."""

    queue: str


@dataclass(frozen=True)
class Drain:
    """Replaces a queue's consumers with one that takes everything."""

    queue: str


QueueStep = Declare | Govern | Bind | Purge | Delete | Abandon
Step = QueueStep | Publish | Consume | Subscribe | Get | Settle | Stop | Drain


def show(step: Step) -> str:
    changed = [f.name for f in fields(step) if getattr(step, f.name) != f.default]
    values = ", ".join(f"{name}={getattr(step, name)!r}" for name in changed)
    return f"{type(step).__name__}({values})"


def parse(text: str) -> list[Step]:
    kinds = {kind.__name__: kind for kind in get_args(Step)}
    program = []
    for line in ast.parse(text).body:
        match line:
            case ast.Expr(ast.Call(ast.Name(name), [], words)) if name in kinds:
                values = {str(w.arg): ast.literal_eval(w.value) for w in words}
                program.append(kinds[name](**values))
            case _:
                raise ValueError(f"line {line.lineno} is not a step")
    return program
