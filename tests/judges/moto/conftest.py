"""Points moto's tests at the broker in AWS_ENDPOINT_URL. Replaces moto's own conftest.py.

JUDGE_TESTS names the tests to run, and JUDGE_MODE is their mode in moto.txt or moto-sns.txt.
"""

import os
import sys
from collections.abc import Iterator
from typing import Any
from urllib.parse import urlsplit

import boto3
import moto.core
import pytest
from botocore import handlers

ACCOUNT = "000000000000"
BROKER = urlsplit(os.environ["AWS_ENDPOINT_URL"])


def refuse_other_hosts(event: str, arguments: tuple[Any, ...]) -> None:
    """Some tests name queues at amazonaws.com. Their requests too must go to the broker."""
    if event in ("socket.getaddrinfo", "socket.connect"):
        address = arguments[1] if event == "socket.connect" else arguments
        if tuple(address[:2]) != (BROKER.hostname, BROKER.port):
            raise RuntimeError(f"{address} is not the broker")


class AnyText(str):
    """An error's message that equals every text, unless it is empty."""

    __hash__ = str.__hash__

    def __eq__(self, other: object) -> bool:
        return len(self) > 0 and isinstance(other, str)


def accept_any_text(parsed: dict[str, Any], **_: object) -> None:
    for error in [parsed.get("Error", {}), *parsed.get("Failed", [])]:
        if "Message" in error:
            error["Message"] = AnyText(error["Message"])


sys.addaudithook(refuse_other_hosts)
moto.core.DEFAULT_ACCOUNT_ID = ACCOUNT
if os.environ["JUDGE_MODE"] == "any-text":
    handlers.BUILTIN_HANDLERS.append(("after-call", accept_any_text))
SNS = boto3.session.Session().client("sns")
SQS = boto3.session.Session().client("sqs")


def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    chosen = os.environ["JUDGE_TESTS"].split()
    items[:] = [item for item in items if item.originalname in chosen]


@pytest.fixture
def account_id() -> str:
    return ACCOUNT


@pytest.fixture(autouse=True)
def without_topics_and_queues() -> Iterator[None]:
    """Does the work of moto's reset."""
    yield
    for topic in SNS.get_paginator("list_topics").paginate().search("Topics"):
        SNS.delete_topic(TopicArn=topic["TopicArn"])
    for url in SQS.list_queues().get("QueueUrls", []):
        SQS.delete_queue(QueueUrl=url)
