"""Copies numbers in transactions with librdkafka, as tests/src/copiers describes.

    python copier.py BROKERS INPUT OUTPUT TRANSACTIONAL_ID

The output topic's name is also the group's. Any error ends the program, and so does the end of its
standard input.
"""

import faulthandler
import json
import os
import random
import sys
import threading

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaException,
    Producer,
    TopicPartition,
)

PARTITIONS = 3
TIMEOUT_S = 30
# send_offsets_to_transaction can ignore its timeout after a broker's restart (librdkafka #5456 and
# #5511). The program then ends after this time, with a trace of where it hangs.
HANG_S = 2 * TIMEOUT_S
# Further settings of librdkafka, as a JSON object.
LOGIN = json.loads(os.environ.get("KAFKA_LOGIN", "{}"))


def end_with_input():
    sys.stdin.read()
    os._exit(0)


def copy(records, consumer, producer, output):
    if random.randrange(5) == 0:
        producer.begin_transaction()
        for partition in range(PARTITIONS):
            producer.produce(output, "aborted", partition=partition)
        producer.flush(TIMEOUT_S)
        producer.abort_transaction(TIMEOUT_S)
    producer.begin_transaction()
    offsets = {}
    for record in records:
        for step in (0, 1):
            producer.produce(
                output,
                record.value(),
                partition=(int(record.value()) + step) % PARTITIONS,
            )
        offsets[record.partition()] = TopicPartition(
            record.topic(), record.partition(), record.offset() + 1
        )
    producer.send_offsets_to_transaction(
        list(offsets.values()), consumer.consumer_group_metadata(), TIMEOUT_S
    )
    producer.commit_transaction(TIMEOUT_S)


def main(brokers, source, output, transactional_id):
    threading.Thread(target=end_with_input, daemon=True).start()
    common = {"bootstrap.servers": brokers, "log_level": 0} | LOGIN
    producer = Producer(
        common | {"transactional.id": transactional_id, "transaction.timeout.ms": 15000}
    )
    reading = {
        "group.id": output,
        "auto.offset.reset": "earliest",
        "enable.auto.commit": False,
        "session.timeout.ms": 6000,
        "heartbeat.interval.ms": 1000,
    }
    consumer = Consumer(common | reading)
    try:
        producer.init_transactions(TIMEOUT_S)
        revoked = []
        consumer.subscribe(
            [source], on_revoke=lambda _, partitions: revoked.extend(partitions)
        )
        while True:
            faulthandler.dump_traceback_later(HANG_S, exit=True)
            revoked.clear()
            records = consumer.consume(50, 0.2)
            for record in records:
                if record.error():
                    raise KafkaException(record.error())
            # The call may have collected records before a rebalance, which another member gets too.
            if records and revoked:
                for partition in consumer.committed(consumer.assignment(), TIMEOUT_S):
                    if partition.offset < 0:
                        partition.offset = OFFSET_BEGINNING
                    consumer.seek(partition)
            elif records:
                copy(records, consumer, producer, output)
    except KafkaException as error:
        print(
            f"the copier {transactional_id} ends: {error}", file=sys.stderr, flush=True
        )
        os._exit(1)


if __name__ == "__main__":
    main(*sys.argv[1:])
