"""Python's part in the judge of aborts. proving/src/bin/judges/aborts/programs.rs describes it.

Each function imports its library, because the environment of kafka-python 2 has no other.
"""

import asyncio
import inspect
import sys
from collections.abc import Callable
from typing import Any

LIBRARY, ROLE, BROKER, TOPIC = sys.argv[1:]
TIMEOUT_MS = 15_000


def show(key: bytes) -> None:
    print(key.decode(), flush=True)


async def obey(producer: Any, send: Callable[[bytes], object]) -> None:
    while line := await asyncio.to_thread(sys.stdin.readline):
        call, *key = line.split()
        try:
            result = (
                send(key[0].encode())
                if key
                else getattr(producer, f"{call}_transaction")()
            )
            if inspect.isawaitable(result):
                await result
            print("ok", flush=True)
        except Exception as error:  # noqa: BLE001
            print(repr(error), file=sys.stderr)
            # confluent-kafka wraps a fatal error in a SystemError if a callback is due.
            cause = error.__cause__ or error
            kind = (
                cause.args[0].name()
                if LIBRARY == "confluent-kafka"
                else type(error).__name__
            )
            print(kind, flush=True)


def confluent_producer(name: str, timeout_ms: int) -> Any:
    from confluent_kafka import Producer

    settings = {"transactional.id": name, "transaction.timeout.ms": timeout_ms}
    producer = Producer({"bootstrap.servers": BROKER, **settings})
    producer.init_transactions()
    return producer


def confluent_send(producer: Any, key: bytes, size: int = 1) -> None:
    """Sends a record in a batch of its own."""
    from confluent_kafka import KafkaException

    errors: list[object] = []
    producer.produce(
        TOPIC, b"v" * size, key, on_delivery=lambda error, _: errors.append(error)
    )
    producer.flush()
    if errors[0]:
        raise KafkaException(errors[0])


async def fill() -> None:
    from confluent_kafka import Producer

    plain = Producer({"bootstrap.servers": BROKER})
    one, other = (
        confluent_producer(f"{TOPIC}-{number}", 600_000) for number in range(2)
    )

    def abort(producers: list[Any], batches: int, size: int = 1) -> None:
        for producer in producers:
            producer.begin_transaction()
        for producer in producers * batches:
            confluent_send(producer, b"aborted", size)
        for producer in producers:
            producer.abort_transaction()

    if TOPIC == "adjacent":
        abort([one], 2)
    confluent_send(plain, b"before")
    if TOPIC == "large":
        abort([one], 200, 200_000)
    else:
        abort([one], 2)
    if TOPIC == "adjacent":
        abort([one], 1)
        abort([one, other], 3)
    one.begin_transaction()
    confluent_send(one, b"committed")
    abort([other], 1)
    one.commit_transaction()
    confluent_send(plain, b"after")
    confluent_send(plain, b"end")
    print("ok")


async def read_confluent() -> None:
    from confluent_kafka import Consumer, KafkaException, TopicPartition

    consumer = Consumer({"bootstrap.servers": BROKER, "group.id": TOPIC})
    consumer.assign([TopicPartition(TOPIC, 0, 0)])
    while True:
        record = consumer.poll()
        if record.error():
            raise KafkaException(record.error())
        show(record.key())


async def write_confluent() -> None:
    producer = confluent_producer(TOPIC, TIMEOUT_MS)
    await obey(producer, lambda key: confluent_send(producer, key))


async def read_kafka_python() -> None:
    from kafka import KafkaConsumer

    more = {} if LIBRARY == "kafka-python-2" else {"isolation_level": "read_committed"}
    for record in KafkaConsumer(
        TOPIC, bootstrap_servers=BROKER, auto_offset_reset="earliest", **more
    ):
        show(record.key)


async def write_kafka_python() -> None:
    from kafka import KafkaProducer

    producer = KafkaProducer(
        bootstrap_servers=BROKER,
        transactional_id=TOPIC,
        transaction_timeout_ms=TIMEOUT_MS,
    )
    producer.init_transactions()

    async def send(key: bytes) -> None:
        try:
            producer.send(TOPIC, b"v", key).get()
        finally:
            # After a refusal it gets a new epoch in the background, and fails all calls meanwhile.
            while producer._transaction_manager.is_bumping_epoch():
                await asyncio.sleep(0.01)

    await obey(producer, send)


async def read_aiokafka() -> None:
    from aiokafka import AIOKafkaConsumer

    async with AIOKafkaConsumer(
        TOPIC,
        bootstrap_servers=BROKER,
        auto_offset_reset="earliest",
        isolation_level="read_committed",
    ) as consumer:
        async for record in consumer:
            show(record.key)


async def write_aiokafka() -> None:
    from aiokafka import AIOKafkaProducer

    async with AIOKafkaProducer(
        bootstrap_servers=BROKER,
        transactional_id=TOPIC,
        transaction_timeout_ms=TIMEOUT_MS,
    ) as producer:
        await obey(producer, lambda key: producer.send_and_wait(TOPIC, b"v", key))


ROLES = {
    "confluent-kafka": {"read": read_confluent, "write": write_confluent, "fill": fill},
    "kafka-python-2": {"read": read_kafka_python},
    "kafka-python-3": {"read": read_kafka_python, "write": write_kafka_python},
    "aiokafka": {"read": read_aiokafka, "write": write_aiokafka},
}
asyncio.run(ROLES[LIBRARY][ROLE]())
