"""Runs the order service on kombu's fanout exchanges, which know no filters or envelopes."""

import os

import shop
from kombu import Connection, Exchange, Message, Queue

SCHEME, ADDRESS = os.environ["AWS_ENDPOINT_URL"].split("://")


def connect() -> Connection:
    options = {"supports_fanout": True, "is_secure": SCHEME == "https"}
    return Connection(f"sqs://{ADDRESS}", transport_options=options)


def start_worker(queue: Queue) -> None:
    def work(body: str, message: Message) -> None:
        headers = message.headers
        shop.report(queue.name, headers["delivery"], headers["cents"], body)
        message.ack()

    connection = connect()
    connection.Consumer(queue, callbacks=[work]).consume()
    shop.repeat(connection.drain_events)


exchanges = {}
for suffix in shop.SUFFIXES:
    exchange = Exchange(f"order-placed{suffix}", type="fanout")
    exchanges[exchange.name] = exchange
    for service in shop.SUBSCRIPTIONS:
        start_worker(Queue(service + suffix, exchange))
producer = connect().Producer(serializer="json")
for order in shop.orders():
    producer.publish(
        order.body,
        exchange=exchanges[order.topic],
        declare=[exchanges[order.topic]],
        headers={"delivery": order.delivery, "cents": order.cents},
        MessageGroupId=order.customer,
        MessageDeduplicationId=order.id,
    )
