"""A member of a group with the defaults of librdkafka or aiokafka.

proving/src/torture/groups/members.rs describes its arguments and output.
"""

import asyncio
import functools
import sys
import threading

LIBRARY, BROKERS, GROUP, TOPIC, PAUSE_MS = sys.argv[1:]
PAUSE_S = int(PAUSE_MS) / 1000
STOP = threading.Event()


def wait_for_end_of_input() -> None:
    sys.stdin.buffer.raw.read()
    STOP.set()


def show(value: bytes) -> None:
    print("record", value.decode().strip(), flush=True)


@functools.cache
def report_position(partition: int) -> None:
    print("position", partition, flush=True)


def with_librdkafka() -> None:
    from confluent_kafka import Consumer

    consumer = Consumer({"bootstrap.servers": BROKERS, "group.id": GROUP})
    consumer.subscribe([TOPIC])
    while not STOP.is_set():
        record = consumer.poll(0.2)
        if record is None:
            for assigned in consumer.assignment():
                # The response to the first fetch brings the high watermark.
                if consumer.get_watermark_offsets(assigned, cached=True)[1] >= 0:
                    report_position(assigned.partition)
        elif record.error():
            print(record.error(), file=sys.stderr)
        else:
            show(record.value())
            STOP.wait(PAUSE_S)
    consumer.close()


async def with_aiokafka() -> None:
    from aiokafka import AIOKafkaConsumer

    consumer = AIOKafkaConsumer(TOPIC, bootstrap_servers=BROKERS, group_id=GROUP)
    async with consumer:
        while not STOP.is_set():
            batches = await consumer.getmany(timeout_ms=200, max_records=100)
            for records in batches.values():
                for record in records:
                    show(record.value)
            for assigned in consumer.assignment():
                if consumer.highwater(assigned) is not None:
                    report_position(assigned.partition)
            if batches:
                await asyncio.to_thread(STOP.wait, PAUSE_S)


threading.Thread(target=wait_for_end_of_input, daemon=True).start()
if LIBRARY == "librdkafka":
    with_librdkafka()
else:
    asyncio.run(with_aiokafka())
