"""The parts of the order service that the Python programs share."""

import json
import os
import sys
import threading
import traceback
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

SUFFIXES = ["", ".fifo"]
TO_SHIP = {"delivery": ["parcel"], "cents": [{"numeric": [">=", 1000]}]}
# The attributes of each queue's subscription.
SUBSCRIPTIONS = {
    "shop-inventory": {"RawMessageDelivery": "true"},
    "shop-payment": {"RawMessageDelivery": "false"},
    "shop-shipping": {
        "RawMessageDelivery": "true",
        "FilterPolicy": json.dumps(TO_SHIP),
    },
}
printing = threading.Lock()


class Order(NamedTuple):
    topic: str
    customer: str
    id: str
    delivery: str
    cents: str
    body: str

    def parameters(self) -> dict[str, Any]:
        """Returns the parameters of Publish, or of an entry of PublishBatch."""
        fifo = {"MessageGroupId": self.customer, "MessageDeduplicationId": self.id}
        return {
            "Subject": "OrderPlaced",
            "Message": self.body,
            "MessageAttributes": {
                "delivery": {"DataType": "String", "StringValue": self.delivery},
                "cents": {"DataType": "Number", "StringValue": self.cents},
            },
            **(fifo if self.topic.endswith(".fifo") else {}),
        }


def orders() -> Iterator[Order]:
    for line in sys.stdin:
        yield Order(*line.rstrip("\n").split(" ", 5))


def report(queue: str, delivery: str, cents: str, body: str) -> None:
    with printing:
        print(queue, delivery, cents, body, flush=True)


def report_message(queue: str, message: dict[str, Any]) -> None:
    if queue.startswith("shop-payment"):
        envelope = json.loads(message["Body"])
        assert envelope["Type"] == "Notification", envelope
        assert envelope["Subject"] == "OrderPlaced", envelope
        body, attributes = envelope["Message"], envelope["MessageAttributes"]
        kind, value = "Type", "Value"
    else:
        body, attributes = message["Body"], message["MessageAttributes"]
        kind, value = "DataType", "StringValue"
    assert attributes["cents"][kind] == "Number", attributes
    report(queue, attributes["delivery"][value], attributes["cents"][value], body)


def poll(sqs: Any, url: str) -> list[dict[str, Any]]:
    found = sqs.receive_message(
        QueueUrl=url,
        MaxNumberOfMessages=10,
        WaitTimeSeconds=20,
        AttributeNames=["All"],
        MessageAttributeNames=["All"],
    )
    return list(found.get("Messages", []))


def policy(queue_arn: str, topic_arn: str) -> str:
    """Returns the policy with which AWS lets a topic send to a queue."""
    statement = {
        "Effect": "Allow",
        "Principal": {"Service": "sns.amazonaws.com"},
        "Action": "sqs:SendMessage",
        "Resource": queue_arn,
        "Condition": {"ArnLike": {"aws:SourceArn": topic_arn}},
    }
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


def repeat(step: Callable[..., object], *arguments: object) -> None:
    """Repeats a step in a thread. An exception ends the program."""

    def run() -> None:
        try:
            while True:
                step(*arguments)
        finally:
            traceback.print_exc()
            os._exit(1)

    threading.Thread(target=run, daemon=True).start()
