"""A producer with aiokafka's defaults, which include acks=1.

proving/src/torture/groups/sender.rs describes its input and output.
"""

import asyncio
import sys

from aiokafka import AIOKafkaProducer


async def send(producer: AIOKafkaProducer, line: str) -> None:
    number, topic, partition, size = line.split()
    try:
        if int(partition) not in await producer.partitions_for(topic):
            await producer.client.force_metadata_update()
        value = number.ljust(int(size)).encode()
        stored = await producer.send_and_wait(topic, value, partition=int(partition))
        print(number, stored.offset, flush=True)
    except Exception as error:  # noqa: BLE001
        print(number, repr(error), flush=True)


async def main() -> None:
    async with (
        AIOKafkaProducer(bootstrap_servers=sys.argv[1]) as producer,
        asyncio.TaskGroup() as sends,
    ):
        while line := await asyncio.to_thread(sys.stdin.readline):
            sends.create_task(send(producer, line))


asyncio.run(main())
