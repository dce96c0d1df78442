"""Helpers of the programs that use SQS through boto3."""

import time

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError

TIMEOUT_S = 60


def connect(endpoint, attempts=1):
    """Returns a client. With one attempt, the SDK's retries hide no error."""
    config = Config(retries={"total_max_attempts": attempts}, proxies={})
    return boto3.session.Session().client("sqs", endpoint_url=endpoint, config=config)


def until(what, attempt):
    """Returns the first result of `attempt` that is not empty."""
    deadline = time.monotonic() + TIMEOUT_S
    while not (result := attempt()):
        assert time.monotonic() < deadline, f"waiting for {what}"
        time.sleep(0.05)
    return result


def refused(code, action, **parameters):
    """Returns the error of an action that must fail with this code."""
    try:
        action(**parameters)
    except ClientError as error:
        assert error.response["Error"]["Code"].endswith(code), error.response
        return error
    raise AssertionError(f"{parameters} was not refused with {code}")


class Queue:
    def __init__(self, sqs, name, **attributes):
        self.sqs = sqs
        self.url = sqs.create_queue(QueueName=name, Attributes=attributes)["QueueUrl"]
        self.arn = self.attributes("QueueArn")["QueueArn"]

    def attributes(self, *names):
        found = self.sqs.get_queue_attributes(QueueUrl=self.url, AttributeNames=names)
        return found["Attributes"]

    def counts(self):
        """Returns the numbers of visible, hidden and delayed messages."""
        found = self.attributes("All")
        kinds = ["", "NotVisible", "Delayed"]
        return [int(found[f"ApproximateNumberOfMessages{kind}"]) for kind in kinds]

    def send(self, body, **more):
        return self.sqs.send_message(QueueUrl=self.url, MessageBody=body, **more)

    def poll(self, **more):
        every = {"AttributeNames": ["All"], "MessageAttributeNames": ["All"]}
        options = {"MaxNumberOfMessages": 10, "VisibilityTimeout": 3600, **every}
        found = self.sqs.receive_message(QueueUrl=self.url, **{**options, **more})
        return found.get("Messages", [])

    def receive(self, **more):
        return until("a message", lambda: self.poll(WaitTimeSeconds=2, **more))

    def delete(self, message):
        handle = message["ReceiptHandle"]
        self.sqs.delete_message(QueueUrl=self.url, ReceiptHandle=handle)

    def release(self, message):
        self.sqs.change_message_visibility(
            QueueUrl=self.url,
            ReceiptHandle=message["ReceiptHandle"],
            VisibilityTimeout=0,
        )
