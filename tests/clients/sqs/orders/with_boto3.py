"""Sends and works off orders with boto3's default retries.

Arguments: the number of workers for each queue, how often each batch is sent, and the queues.
"""

import os
import sys
import threading
import traceback

import boto3

WORKERS, SENDS, NAMES = int(sys.argv[1]), int(sys.argv[2]), sys.argv[3:]
printing = threading.Lock()


def create(sqs, name: str) -> str:
    attributes = {"VisibilityTimeout": "10"}
    if name.endswith(".fifo"):
        attributes["FifoQueue"] = "true"
    return sqs.create_queue(QueueName=name, Attributes=attributes)["QueueUrl"]


def send(sqs, url: str, orders: list[str]) -> None:
    entries = [{"Id": order, "MessageBody": order} for order in orders]
    if url.endswith(".fifo"):
        for entry in entries:
            entry["MessageGroupId"] = entry["Id"].split("-")[0]
            entry["MessageDeduplicationId"] = entry["Id"]
    result = sqs.send_message_batch(QueueUrl=url, Entries=entries)
    assert not result["Failed"], result


def work(sqs, name: str, url: str) -> None:
    while True:
        found = sqs.receive_message(
            QueueUrl=url, MaxNumberOfMessages=10, WaitTimeSeconds=20
        )
        for message in found.get("Messages", []):
            with printing:
                print(name, message["Body"], flush=True)
            sqs.delete_message(QueueUrl=url, ReceiptHandle=message["ReceiptHandle"])


def fail(failure: threading.ExceptHookArgs) -> None:
    traceback.print_exception(failure.exc_value)
    os._exit(1)


threading.excepthook = fail
# Each client has its own connections, so the load balancer gives them different brokers.
senders = [boto3.client("sqs") for _ in range(SENDS)]
urls = {name: create(senders[0], name) for name in NAMES}
for name, url in urls.items():
    for _ in range(WORKERS):
        arguments = (boto3.client("sqs"), name, url)
        threading.Thread(target=work, args=arguments, daemon=True).start()
for line in sys.stdin:
    name, *orders = line.split()
    for sender in senders:
        send(sender, urls[name], orders)
