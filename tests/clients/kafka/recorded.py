"""Sends, reads or joins a group with librdkafka, and tells each thing that happens in a line of its own.

    pip install -r requirements.txt
    python recorded.py send HOST:PORT TOPIC
    python recorded.py read HOST:PORT TOPIC PARTITION:OFFSET...
    python recorded.py join HOST:PORT TOPIC GROUP

A value begins with its record's number, 8 bytes. Standard input says what to do, and its end that
nobody listens any more:

    send  NUMBER PARTITION LENGTH   is answered by NUMBER OFFSET, or NUMBER unknown
    read                            tells PARTITION OFFSET NUMBER of each record
    join  leave                     tells read PARTITION OFFSET of each record, and what is below

Before a member commits, and when it has given partitions up, it waits for a line that says go on:

    assigned PARTITION...
    commit PARTITION:OFFSET...      and then committed, or unknown
    gave-up PARTITION...
"""

import json
import os
import queue
import sys
import threading
import time

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

FLUSH_TIMEOUT_S = 70
COMMIT_INTERVAL_S = 0.7
# That brokers come and go is no news here.
QUIET = {"log_level": 2}
# Further settings of librdkafka, as a JSON object.
LOGIN = json.loads(os.environ.get("KAFKA_LOGIN", "{}"))
NUMBER_BYTES = 8
# librdkafka does not repeat a fetch of committed offsets that fails with one of these.
COORDINATOR_MOVED = (KafkaError.NOT_COORDINATOR, KafkaError.COORDINATOR_NOT_AVAILABLE)
# A request to a frozen or unreachable broker ends with one of these, and is reported.
TIMED_OUT = (KafkaError._TIMED_OUT, KafkaError._TIMED_OUT_QUEUE, KafkaError.REQUEST_TIMED_OUT)


class Told:
    """The lines of standard input, for those who cannot wait for them."""

    def __init__(self):
        self.lines = queue.SimpleQueue()
        threading.Thread(target=self.listen, daemon=True).start()

    def listen(self):
        for line in sys.stdin:
            self.lines.put(line.split())
        self.lines.put(None)

    def next(self, timeout=None):
        """The next line's words; none if there is no line in time."""
        try:
            words = self.lines.get(timeout=timeout)
        except queue.Empty:
            return []
        if words is None:
            raise EOFError
        return words


def tell(*words):
    # Written when the buffer is full, or when somebody waits for it.
    sys.stdout.write(" ".join(map(str, words)) + "\n")


def stop_if_fatal(error):
    if error.fatal():
        sys.exit(f"librdkafka has given up for good: {error}")


def send(told, bootstrap, topic):
    producer = Producer(
        {
            "bootstrap.servers": bootstrap,
            "enable.idempotence": True,
            **QUIET,
            **LOGIN,
            # Unlimited. After a record expires, librdkafka resends the others in a new producer
            # epoch, in which no broker can recognize those that it has already stored.
            "delivery.timeout.ms": 0,
            "error_cb": stop_if_fatal,
        }
    )

    def delivered(error, record):
        number = int.from_bytes(record.value()[:NUMBER_BYTES], "big")
        # One whose answer got lost counts as stored once a later one is, and has no offset then.
        is_known = error is None and record.offset() is not None
        tell(number, record.offset() if is_known else "unknown")

    try:
        while True:
            if words := told.next(timeout=0.005):
                number, partition, length = map(int, words)
                value = number.to_bytes(NUMBER_BYTES, "big").ljust(length, b".")
                producer.produce(topic, value=value, partition=partition, on_delivery=delivered)
            if producer.poll(0):
                sys.stdout.flush()
    except EOFError:
        left = producer.flush(FLUSH_TIMEOUT_S)
        sys.exit(f"{left} records have no outcome" if left else 0)


def consumer_of(bootstrap, group, **settings):
    return Consumer(
        {
            "bootstrap.servers": bootstrap,
            "group.id": group,
            "enable.auto.commit": False,
            **QUIET,
            **LOGIN,
            "error_cb": stop_if_fatal,
            **{name.replace("_", "."): value for name, value in settings.items()},
        }
    )


def records_of(consumer, without_offsets=None):
    for record in consumer.consume(500, timeout=0.1):
        error = record.error()
        if not error:
            yield record
        elif without_offsets and error.code() in COORDINATOR_MOVED + TIMED_OUT:
            without_offsets(error)
        elif error.code() in TIMED_OUT:
            print(f"reading on: {error}", file=sys.stderr)
        else:
            sys.exit(f"librdkafka cannot read on: {error}")


def read(told, bootstrap, topic, *places):
    # It was there before, and so it must be.
    consumer = consumer_of(bootstrap, "none", auto_offset_reset="error")
    consumer.assign([TopicPartition(topic, *map(int, place.split(":"))) for place in places])
    while not told.next(timeout=0):
        for record in records_of(consumer):
            tell(record.partition(), record.offset(), int.from_bytes(record.value()[:NUMBER_BYTES], "big"))
        sys.stdout.flush()


class Member:
    def __init__(self, told, bootstrap, topic, group):
        self.told = told
        self.topic = topic
        self.positions = {}
        self.is_leaving = False
        self.consumer = consumer_of(bootstrap, group, group_protocol="consumer", auto_offset_reset="earliest")
        self.subscribe()

    def subscribe(self):
        self.consumer.subscribe([self.topic], on_assign=self.assigned, on_revoke=self.revoked, on_lost=self.lost)

    def read(self):
        committed_at = time.monotonic()
        while not self.is_leaving:
            self.hear(timeout=0)
            failures = []
            for record in records_of(self.consumer, without_offsets=failures.append):
                tell("read", record.partition(), record.offset())
                self.positions[record.partition()] = record.offset() + 1
            sys.stdout.flush()
            if failures:
                # The partitions stay unread until they are assigned again.
                print(f"joining again: {failures[0]}", file=sys.stderr)
                self.consumer.unsubscribe()
                self.subscribe()
            if time.monotonic() > committed_at + COMMIT_INTERVAL_S:
                self.commit(self.positions)
                committed_at = time.monotonic()
        self.consumer.close()

    def hear(self, timeout=None):
        words = self.told.next(timeout)
        self.is_leaving |= words == ["leave"]
        return words

    def ask(self, *words):
        tell(*words)
        sys.stdout.flush()
        while self.hear() != ["go", "on"]:
            pass

    def commit(self, positions):
        if not positions:
            return
        self.ask("commit", *(f"{partition}:{offset}" for partition, offset in positions.items()))
        offsets = [TopicPartition(self.topic, *position) for position in positions.items()]
        try:
            failed = any(offset.error for offset in self.consumer.commit(offsets=offsets, asynchronous=False))
        except KafkaException as error:
            print(f"not committed: {error}", file=sys.stderr)
            failed = True
        tell("unknown" if failed else "committed")
        sys.stdout.flush()

    def assigned(self, _, partitions):
        tell("assigned", *(partition.partition for partition in partitions))
        sys.stdout.flush()

    def revoked(self, consumer, partitions):
        gone = [partition.partition for partition in partitions]
        self.commit({partition: offset for partition, offset in self.positions.items() if partition in gone})
        self.lost(consumer, partitions)

    def lost(self, _, partitions):
        gone = [partition.partition for partition in partitions]
        self.positions = {partition: offset for partition, offset in self.positions.items() if partition not in gone}
        self.ask("gave-up", *gone)


def join(*words):
    Member(*words).read()


ROLES = {"send": send, "read": read, "join": join}


def main() -> None:
    words = sys.argv[1:]
    if len(words) < 3 or words[0] not in ROLES:
        print(__doc__, file=sys.stderr)
        sys.exit(2)
    role, *rest = words
    try:
        ROLES[role](Told(), *rest)
    except (EOFError, BrokenPipeError):
        # Nobody listens any more, nor to what is not written yet.
        os._exit(1)


if __name__ == "__main__":
    main()
