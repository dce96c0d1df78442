"""Uses a secure broker with the access key in the environment.

The key's user may do everything with the queue `orders`, and nothing else.
Arguments: the endpoint, and the tidelog program, which runs as an administrator.
"""

import datetime
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import boto3
from botocore.auth import SigV4Auth
from kit import Queue, connect, refused, until

ENDPOINT, TIDELOG = sys.argv[1:]
KEY_ID = os.environ["AWS_ACCESS_KEY_ID"]


def tidelog(*words):
    return subprocess.check_output([TIDELOG, *words], text=True)


def client_with(**variables):
    with mock.patch.dict(os.environ, variables):
        return connect(ENDPOINT)


def client_that(change):
    """Returns a client whose requests are changed after they were signed."""
    sqs = connect(ENDPOINT)
    sqs.meta.events.register("before-send", lambda request, **_: change(request))
    return sqs


def alter_body(request):
    body = request.body if isinstance(request.body, bytes) else request.body.encode()
    request.body = body.replace(b"pay-1", b"pay-9")


def remove_signature(request):
    del request.headers["Authorization"]


def client_that_lags(minutes):
    """Returns a client that signs with an earlier time."""

    class Signer(SigV4Auth):
        def _modify_request_before_signing(self, request):
            now = datetime.datetime.now(datetime.UTC)
            then = now - datetime.timedelta(minutes=minutes)
            request.context["timestamp"] = then.strftime("%Y%m%dT%H%M%SZ")
            super()._modify_request_before_signing(request)

    def sign(request, **_):
        keys = boto3.session.Session().get_credentials()
        Signer(keys, "sqs", "elsewhere").add_auth(request)

    sqs = connect(ENDPOINT)
    sqs.meta.events.register_last("request-created", sign)
    return sqs


def rights_apply(queue):
    queue.send("grüße")
    [message] = queue.receive()
    assert message["Body"] == "grüße", message
    queue.delete(message)
    sqs, other = queue.sqs, queue.url.replace("orders", "salaries")
    refused("AccessDenied", sqs.send_message, QueueUrl=other, MessageBody="x")
    refused("AccessDenied", sqs.receive_message, QueueUrl=other)
    refused("AccessDenied", sqs.delete_queue, QueueUrl=other)
    refused("AccessDenied", sqs.create_queue, QueueName="another")
    assert sqs.list_queues()["QueueUrls"] == [queue.url]


def bad_signatures_send_nothing(queue):
    cases = [
        ("SignatureDoesNotMatch", client_that(alter_body)),
        ("SignatureDoesNotMatch", client_with(AWS_SECRET_ACCESS_KEY="wrong")),
        ("InvalidClientTokenId", client_with(AWS_ACCESS_KEY_ID="dummy")),
        ("InvalidClientTokenId", client_with(AWS_SESSION_TOKEN="session")),
        ("MissingAuthenticationToken", client_that(remove_signature)),
        ("RequestExpired", client_that_lags(20)),
    ]
    # The refusal must arrive even if the broker leaves a large body unread.
    message = {"QueueUrl": queue.url, "MessageBody": "pay-1" + "0" * 900_000}
    with ThreadPoolExecutor(len(cases)) as pool:
        calls = [
            pool.submit(refused, code, sqs.send_message, **message)
            for code, sqs in cases
        ]
    for call in calls:
        call.result()
    assert queue.counts() == [0, 0, 0]
    client_that_lags(5).get_queue_url(QueueName="orders")


def revocation_ends_a_waiting_poll(queue):
    created = tidelog("access-key", "create", "billing")
    sqs = client_with(**dict(line.split("=") for line in created.split()))
    poll = {"QueueUrl": queue.url, "WaitTimeSeconds": 20}
    with ThreadPoolExecutor(1) as pool:
        code = "InvalidClientTokenId"
        waiting = pool.submit(refused, code, queue.sqs.receive_message, **poll)
        until("the poll", lambda: "Boto3" in tidelog("queue", "describe", "orders"))
        tidelog("access-key", "revoke", KEY_ID)
        sqs.send_message(QueueUrl=queue.url, MessageBody="later")
        waiting.result()
    refused(code, queue.sqs.list_queues)
    queue.sqs = sqs
    [message] = queue.receive()
    assert message["Attributes"]["ApproximateReceiveCount"] == "1", message
    queue.delete(message)


orders = Queue(connect(ENDPOINT), "orders")
rights_apply(orders)
bad_signatures_send_nothing(orders)
revocation_ends_a_waiting_poll(orders)
