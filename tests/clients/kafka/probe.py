"""The probe of `cargo xtask measure kills` for librdkafka, kafka-python and aiokafka.

proving/src/bin/measure/kills/probe.rs describes its arguments and output.
"""

import asyncio
import sys
import threading
import time
from concurrent.futures import Future

VALUE = b"probe"


async def with_librdkafka(bootstrap, topic, tuned):
    from confluent_kafka import KafkaException, Producer

    backoffs = {"retry.backoff.max.ms": 100, "reconnect.backoff.max.ms": 100} if tuned else {}
    producer = Producer({"bootstrap.servers": bootstrap, "acks": "all", **backoffs})

    def poll():
        while True:
            producer.poll(1)

    async def send(partition):
        report = Future()
        producer.produce(
            topic, VALUE, partition=partition, on_delivery=lambda error, _: report.set_result(error)
        )
        if error := await asyncio.wrap_future(report):
            raise KafkaException(error)

    threading.Thread(target=poll, daemon=True).start()
    return send


async def with_kafka_python(bootstrap, topic, tuned):
    from kafka import KafkaProducer

    backoffs = {"reconnect_backoff_max_ms": 100} if tuned else {}
    producer = await asyncio.to_thread(
        KafkaProducer, bootstrap_servers=bootstrap.split(","), acks="all", **backoffs
    )
    return lambda partition: asyncio.to_thread(
        lambda: producer.send(topic, VALUE, partition=partition).get()
    )


async def with_aiokafka(bootstrap, topic, _tuned):
    from aiokafka import AIOKafkaProducer

    producer = AIOKafkaProducer(bootstrap_servers=bootstrap, acks="all")
    await producer.start()
    return lambda partition: producer.send_and_wait(topic, VALUE, partition=partition)


def now_ms():
    return time.time_ns() // 1_000_000


async def write(send, partition, pause_ms):
    while True:
        sent = now_ms()
        try:
            await send(partition)
        except Exception as error:
            print(repr(error), file=sys.stderr)
        else:
            print(partition, sent, now_ms(), flush=True)
        await asyncio.sleep(pause_ms / 1000)


async def main(library, bootstrap, topic, partitions, pause_ms, settings):
    libraries = {
        "librdkafka": with_librdkafka,
        "kafka-python": with_kafka_python,
        "aiokafka": with_aiokafka,
    }
    send = await libraries[library](bootstrap, topic, settings == "tuned")
    await asyncio.gather(*(write(send, index, int(pause_ms)) for index in range(int(partitions))))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
