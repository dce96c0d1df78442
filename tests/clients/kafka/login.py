"""Logs in to a secure cluster with one of Kafka's client libraries, or with kcat.

    python login.py CLIENT PLAN

tests/src/kafka/login.rs describes the plan and the output.
"""

import asyncio
import importlib
import json
import logging
import multiprocessing
import os
import re
import subprocess
import sys
import time
from types import SimpleNamespace

TIMEOUT_S = 60
# kafka-python 2.0.2 reports a topic's error only if the Metadata response also has another topic.
OTHER_TOPIC = "orders"
REFUSAL = "AuthenticationFailed|is not authorized for this client|Error receiving reply from server"


def until_timeout():
    end = time.monotonic() + TIMEOUT_S
    while time.monotonic() < end:
        yield
    raise TimeoutError("the record did not come")


def librdkafka_settings(attempt):
    settings = {"bootstrap.servers": attempt.bootstrap, "ssl.ca.location": attempt.ca}
    if attempt.mechanism:
        return settings | {
            "security.protocol": "SASL_SSL",
            "sasl.mechanism": attempt.mechanism,
            "sasl.username": attempt.user,
            "sasl.password": attempt.password,
        }
    return settings | {
        "security.protocol": "SSL",
        "ssl.certificate.location": attempt.cert,
        "ssl.key.location": attempt.key,
    }


def python_settings(attempt):
    """Returns the settings that kafka-python and aiokafka share."""
    settings = {"bootstrap_servers": attempt.bootstrap.split(",")}
    if attempt.mechanism:
        return settings | {
            "security_protocol": "SASL_SSL",
            "sasl_mechanism": attempt.mechanism,
            "sasl_plain_username": attempt.user,
            "sasl_plain_password": attempt.password,
        }
    return settings | {"security_protocol": "SSL"}


def confluent(attempt):
    from confluent_kafka import Consumer, KafkaError, KafkaException, Producer

    def on_error(error):
        # librdkafka retries a refused login for ever, and reports it only here. A login that
        # it interrupts itself by closing the connection has the same code.
        if error.code() == KafkaError._AUTHENTICATION and "transport failure" not in error.str():
            report(attempt, str(error))

    def on_delivery(error, _):
        if error:
            report(attempt, str(error))

    settings = librdkafka_settings(attempt) | {"error_cb": on_error}
    if attempt.writes:
        producer = Producer(settings | {"enable.idempotence": True})
        producer.produce(attempt.topic, attempt.name, on_delivery=on_delivery)
        assert producer.flush(TIMEOUT_S) == 0, "the record was not delivered"
    if attempt.group:
        reading = {"group.id": attempt.group, "auto.offset.reset": "earliest", "enable.auto.commit": False}
        consumer = Consumer(settings | reading)
        try:
            consumer.subscribe([attempt.topic])
            for _ in until_timeout():
                record = consumer.poll(0.1)
                if record is not None and record.error():
                    raise KafkaException(record.error())
                if record is not None and record.value().decode() == attempt.name:
                    consumer.commit(record, asynchronous=False)
                    return
        finally:
            consumer.close()


def kcat(attempt):
    settings = [word for pair in librdkafka_settings(attempt).items() for word in ("-X", "=".join(pair))]

    def run(*words, text=""):
        command = ["kcat", *settings, *words]
        ended = subprocess.run(command, input=text, capture_output=True, text=True, timeout=TIMEOUT_S)
        if ended.returncode != 0:
            raise RuntimeError(ended.stderr)
        return ended.stdout.splitlines()

    if attempt.writes:
        run("-P", "-t", attempt.topic, text=attempt.name)
    if attempt.group:
        values = run("-X", "auto.offset.reset=earliest", "-e", "-G", attempt.group, attempt.topic)
        assert attempt.name in values, values


def kafka_python(attempt):
    from kafka import KafkaConsumer, KafkaProducer, __version__

    files = {"ssl_cafile": attempt.ca, "ssl_certfile": attempt.cert, "ssl_keyfile": attempt.key}
    settings = python_settings(attempt) | files
    if __version__ == "2.0.2":
        # The default of two seconds is too short for a login on a busy machine.
        settings["api_version_auto_timeout_ms"] = TIMEOUT_S * 1000
    if attempt.writes:
        producer = KafkaProducer(acks="all", **settings)
        try:
            producer.partitions_for(OTHER_TOPIC)
            producer.send(attempt.topic, attempt.name.encode()).get(TIMEOUT_S)
        finally:
            producer.close(TIMEOUT_S)
    if attempt.group:
        consumer = KafkaConsumer(
            *{attempt.topic, OTHER_TOPIC},
            group_id=attempt.group,
            auto_offset_reset="earliest",
            enable_auto_commit=False,
            **settings,
        )
        try:
            for _ in until_timeout():
                batches = consumer.poll(timeout_ms=500).values()
                if any(record.value.decode() == attempt.name for batch in batches for record in batch):
                    consumer.commit()
                    return
        finally:
            consumer.close()


def aiokafka(attempt):
    from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
    from aiokafka.helpers import create_ssl_context

    context = create_ssl_context(cafile=attempt.ca, certfile=attempt.cert, keyfile=attempt.key)
    settings = python_settings(attempt) | {"ssl_context": context}

    async def run():
        if attempt.writes:
            async with AIOKafkaProducer(enable_idempotence=True, **settings) as producer:
                await producer.send_and_wait(attempt.topic, attempt.name.encode())
        if attempt.group:
            reading = {"group_id": attempt.group, "auto_offset_reset": "earliest", "enable_auto_commit": False}
            async with AIOKafkaConsumer(attempt.topic, **reading, **settings) as consumer:
                while (await consumer.getone()).value.decode() != attempt.name:
                    pass
                await consumer.commit()

    asyncio.run(asyncio.wait_for(run(), TIMEOUT_S))


CLIENTS = {
    "confluent-kafka": (confluent, "confluent_kafka"),
    "kcat": (kcat, "subprocess"),
    "kafka-python": (kafka_python, "kafka"),
    "aiokafka": (aiokafka, "aiokafka"),
}


def report(attempt, outcome):
    """Prints the outcome in one write, and ends the attempt's process."""
    os.write(sys.stdout.fileno(), f"{attempt.name} {' '.join(outcome.split())}\n".encode())
    os._exit(0)


class LoggedRefusals(logging.Handler):
    """kafka-python and aiokafka only log some refusals, and retry until a timeout."""

    def __init__(self, attempt):
        super().__init__(logging.WARNING)
        self.attempt = attempt

    def emit(self, record):
        if re.search(REFUSAL, record.getMessage()):
            report(self.attempt, f"logged: {record.getMessage()}")


def run(client, attempt):
    logging.getLogger().addHandler(LoggedRefusals(attempt))
    try:
        client(attempt)
    except Exception as error:
        report(attempt, f"{type(error).__name__}: {error}")
    report(attempt, "done")


def main(name, plan):
    client, package = CLIENTS[name]
    # The import comes before the forks, so that its time is spent only once.
    importlib.import_module(package)
    with open(plan) as file:
        attempts = [SimpleNamespace(**attempt) for attempt in json.load(file)]
    forking = multiprocessing.get_context("fork")
    for attempt in attempts:
        forking.Process(target=run, args=(client, attempt)).start()


if __name__ == "__main__":
    main(*sys.argv[1:])
