"""Uses every action of SQS. Arguments: a prefix for names, a Kafka address, SQS endpoints."""

import hashlib
import http.client
import json
import subprocess
import sys
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

from kit import TIMEOUT_S, Queue, connect, refused, until

PREFIX, KAFKA, *ENDPOINTS = sys.argv[1:]
ATTRIBUTES = {
    "type": {"DataType": "String", "StringValue": "order"},
    "sum": {"DataType": "Number.cents", "StringValue": "1250"},
    "image": {"DataType": "Binary", "BinaryValue": b"\x00\xff"},
}


def bodies(messages):
    return [message["Body"] for message in messages]


def trace_of_a_request_reaches_its_messages(shared):
    def trace(request, **_):
        request.headers["X-Amzn-Trace-Id"] = "Root=request"

    sqs = connect(shared.meta.endpoint_url, attempts=3)
    sqs.meta.events.register("before-sign.sqs", trace)
    queue = Queue(sqs, f"{PREFIX}-traced")
    own = {"AWSTraceHeader": {"DataType": "String", "StringValue": "Root=own"}}
    for name, more in [("request", {}), ("own", {"MessageSystemAttributes": own})]:
        sent = queue.send("a", **more)
        assert ("MD5OfMessageSystemAttributes" in sent) == bool(more)
        entries = [{"Id": "b", "MessageBody": "b", **more}]
        sqs.send_message_batch(QueueUrl=queue.url, Entries=entries)
        for _ in range(2):
            [message] = queue.receive(MaxNumberOfMessages=1)
            assert message["Attributes"]["AWSTraceHeader"] == f"Root={name}"
            queue.delete(message)


def policy_may_have_null_members(sqs):
    policy = json.dumps({"redrivePermission": "denyAll", "sourceQueueArns": None})
    found = Queue(sqs, f"{PREFIX}-null", RedriveAllowPolicy=policy).attributes("All")
    assert json.loads(found["RedriveAllowPolicy"]) == {"redrivePermission": "denyAll"}


def message_is_hidden_until_deleted_or_released(sqs):
    queue = Queue(sqs, f"{PREFIX}-life")
    body = "</Body> &amp; ]]> \r\n\t+%20 é \U0001f30a "
    trace = {"AWSTraceHeader": {"DataType": "String", "StringValue": "Root=1"}}
    sent = queue.send(body, MessageAttributes=ATTRIBUTES, MessageSystemAttributes=trace)
    assert sent["MD5OfMessageBody"] == hashlib.md5(body.encode()).hexdigest()
    uuid.UUID(sent["MessageId"])
    [first] = queue.receive()
    assert (first["Body"], first["MessageAttributes"]) == (body, ATTRIBUTES), first
    for name in ["MessageId", "MD5OfMessageAttributes"]:
        assert first[name] == sent[name]
    assert first["Attributes"]["AWSTraceHeader"] == "Root=1"
    assert (queue.poll(), queue.counts()) == ([], [0, 1, 0])

    queue.release(first)
    [second] = queue.receive(MessageAttributeNames=["sum"])
    assert list(second["MessageAttributes"]) == ["sum"]
    assert second["Attributes"]["ApproximateReceiveCount"] == "2"
    refused("InvalidParameterValue", queue.release, message=first)
    queue.delete(first)
    assert queue.counts() == [0, 0, 0], "each receipt deletes the message"
    refused("ReceiptHandleIsInvalid", queue.delete, message={"ReceiptHandle": "x"})
    queue.delete(second)
    assert queue.counts() == [0, 0, 0]

    refused("InvalidMessageContents", queue.send, body="\x00")
    refused("InvalidParameterValue", queue.send, body="x" * (2**20 + 1))
    refused("InvalidParameterValue", queue.send, body="x", MessageDeduplicationId="1")
    for name in ["__dlq.errors.ids", "tidelog.deliver-at"]:
        own = {name: {"DataType": "String", "StringValue": "1"}}
        refused("InvalidParameterValue", queue.send, body="x", MessageAttributes=own)
    queue.send("x" * 2**20)
    assert bodies(queue.receive()) == ["x" * 2**20]


def entries_of_batches_fail_alone(sqs):
    queue = Queue(sqs, f"{PREFIX}-batch", MaximumMessageSize="1024")
    texts = {"a": "1", "large": "x" * 1025, "b": "2"}
    entries = [{"Id": id, "MessageBody": text} for id, text in texts.items()]
    sent = sqs.send_message_batch(QueueUrl=queue.url, Entries=entries)
    assert [(one["Id"], one["SenderFault"]) for one in sent["Failed"]] == [
        ("large", True)
    ]
    got = queue.receive()
    assert bodies(got) == ["1", "2"]
    ids = [one["MessageId"] for one in got]
    assert ids == [one["MessageId"] for one in sent["Successful"]]
    handles = [got[0]["ReceiptHandle"], "bad", got[1]["ReceiptHandle"]]
    entries = [{"Id": str(n), "ReceiptHandle": one} for n, one in enumerate(handles)]
    renewals = [{**entry, "VisibilityTimeout": 600} for entry in entries]
    for result in [
        sqs.change_message_visibility_batch(QueueUrl=queue.url, Entries=renewals),
        sqs.delete_message_batch(QueueUrl=queue.url, Entries=entries),
    ]:
        assert [one["Id"] for one in result["Successful"]] == ["0", "2"]
        assert [one["Code"] for one in result["Failed"]] == ["ReceiptHandleIsInvalid"]
    assert queue.counts() == [0, 0, 0]


def delay_of_message_replaces_that_of_queue(sqs):
    queue = Queue(sqs, f"{PREFIX}-delay", DelaySeconds="900")
    queue.send("late")
    queue.send("now", DelaySeconds=0)
    assert bodies(queue.receive()) == ["now"]
    began = time.time()
    queue.send("soon", DelaySeconds=1)
    [soon] = queue.receive()
    assert soon["Body"] == "soon" and "MessageAttributes" not in soon
    assert time.time() - began > 0.99
    assert queue.counts() == [0, 2, 1]
    sqs.purge_queue(QueueUrl=queue.url)
    assert queue.counts() == [0, 0, 0]


def queue_keeps_attributes_and_tags_until_deleted(sqs):
    name = f"{PREFIX}-admin"
    refused("InvalidParameterValue", sqs.create_queue, QueueName="")
    refused("InvalidParameterValue", sqs.create_queue, QueueName="__consumer_offsets")
    url = sqs.create_queue(QueueName=name, tags={"team": "a&b", "old": ""})["QueueUrl"]
    queue = Queue(sqs, name, VisibilityTimeout="30")
    assert queue.url == url == sqs.get_queue_url(QueueName=name)["QueueUrl"]
    assert queue.arn == f"arn:aws:sqs:local:000000000000:{name}"
    other = {"QueueName": name, "Attributes": {"VisibilityTimeout": "31"}}
    refused("QueueAlreadyExists", sqs.create_queue, **other)
    changed = {
        "VisibilityTimeout": "5",
        "MessageRetentionPeriod": "60",
        "ReceiveMessageWaitTimeSeconds": "1",
    }
    sqs.set_queue_attributes(QueueUrl=url, Attributes=changed)
    until("the new attributes", lambda: queue.attributes(*changed) == changed)
    policy = {"QueueUrl": url, "Attributes": {"Policy": "{}"}}
    refused("InvalidAttributeValue", sqs.set_queue_attributes, **policy)
    refused("UnsupportedOperation", sqs.remove_permission, QueueUrl=url, Label="x")
    sqs.tag_queue(QueueUrl=url, Tags={"stage": "test"})
    sqs.untag_queue(QueueUrl=url, TagKeys=["old"])
    assert sqs.list_queue_tags(QueueUrl=url)["Tags"] == {"team": "a&b", "stage": "test"}

    second = Queue(sqs, f"{name}-2")
    pages = sqs.get_paginator("list_queues").paginate(
        QueueNamePrefix=name, PaginationConfig={"PageSize": 1}
    )
    assert [page["QueueUrls"] for page in pages] == [[url], [second.url]]
    queue.send("old")
    sqs.delete_queue(QueueUrl=url)
    error = refused("NonExistentQueue", queue.send, body="x")
    assert isinstance(error, sqs.exceptions.QueueDoesNotExist)
    assert Queue(sqs, name, MessageRetentionPeriod="120").poll() == []


def dead_letters_are_moved_back(sqs):
    dead = Queue(sqs, f"{PREFIX}-dead")
    policy = {"deadLetterTargetArn": dead.arn, "maxReceiveCount": 1}
    refused("InvalidParameterValue", sqs.start_message_move_task, SourceArn=dead.arn)
    queue = Queue(sqs, f"{PREFIX}-source", RedrivePolicy=json.dumps(policy))
    assert json.loads(queue.attributes("All")["RedrivePolicy"]) == policy
    sources = sqs.list_dead_letter_source_queues(QueueUrl=dead.url)
    assert sources["queueUrls"] == [queue.url]
    sent = queue.send("poison", MessageAttributes=ATTRIBUTES)
    queue.release(*queue.receive())
    [letter] = dead.receive(VisibilityTimeout=0)
    assert letter["MessageId"] == sent["MessageId"]
    assert letter["MessageAttributes"] == ATTRIBUTES
    assert letter["Attributes"]["DeadLetterQueueSourceArn"] == queue.arn

    def ended():
        [task] = sqs.list_message_move_tasks(SourceArn=dead.arn)["Results"]
        return task["Status"] not in ["RUNNING", "CANCELLING"] and task

    until("the lock to end", lambda: dead.counts() == [1, 0, 0])
    sqs.start_message_move_task(SourceArn=dead.arn)
    task = until("the move", ended)
    assert task["Status"] == "COMPLETED", task
    assert task["ApproximateNumberOfMessagesMoved"] == 1
    [again] = queue.receive()
    assert (again["Body"], again["MessageAttributes"]) == ("poison", ATTRIBUTES)
    queue.delete(again)

    # At one message a second, this task outlasts the test's timeout.
    entries = [{"Id": str(n), "MessageBody": "x"} for n in range(10)]
    for _ in range(10):
        sqs.send_message_batch(QueueUrl=dead.url, Entries=entries)
    slow = {"DestinationArn": queue.arn, "MaxNumberOfMessagesPerSecond": 1}
    handle = sqs.start_message_move_task(SourceArn=dead.arn, **slow)["TaskHandle"]
    refused("InvalidParameterValue", sqs.start_message_move_task, SourceArn=dead.arn)
    connect(ENDPOINTS[0]).cancel_message_move_task(TaskHandle=handle)
    task = until("the cancellation", ended)
    moved = task["ApproximateNumberOfMessagesMoved"]
    assert task["Status"] == "CANCELLED", task
    assert (queue.counts(), dead.counts()) == ([moved, 0, 0], [100 - moved, 0, 0])


def fifo_queue_keeps_order_and_drops_duplicates(sqs):
    name = f"{PREFIX}-ordered.fifo"
    refused("InvalidParameterValue", sqs.create_queue, QueueName=name)
    queue = Queue(sqs, name, FifoQueue="true", ContentBasedDeduplication="true")
    refused("MissingParameter", queue.send, body="a1")
    sent = [queue.send(body, MessageGroupId=body[0]) for body in ["a1", "a2", "a1"]]
    assert sent[0]["MessageId"] == sent[2]["MessageId"] != sent[1]["MessageId"]
    assert int(sent[0]["SequenceNumber"]) < int(sent[1]["SequenceNumber"])
    queue.send("a1", MessageGroupId="a", MessageDeduplicationId="third")
    queue.send("b1", MessageGroupId="b")
    [first] = queue.receive(MaxNumberOfMessages=1)
    assert first["Body"] == "a1"
    assert bodies(queue.receive()) == ["b1"], "a group waits for its message in flight"
    queue.release(first)
    [again] = queue.receive(MaxNumberOfMessages=1)
    refused("InvalidParameterValue", queue.delete, message=first)
    queue.delete(again)
    rest = queue.receive()
    assert bodies(rest) == ["a2", "a1"] and "MessageAttributes" not in rest[1]
    assert rest[1]["Attributes"]["MessageDeduplicationId"] == "third"
    assert rest[1]["Attributes"]["MessageGroupId"] == "a"

    scope = {"DeduplicationScope": "messageGroup"}
    sqs.set_queue_attributes(QueueUrl=queue.url, Attributes=scope)
    ids = {queue.send("x", MessageGroupId=group)["MessageId"] for group in "cdc"}
    assert len(ids) == 2


def move_task_waits_for_a_group_in_flight(sqs):
    fifo = {"FifoQueue": "true", "ContentBasedDeduplication": "true"}
    dead = Queue(sqs, f"{PREFIX}-held.fifo", **fifo)
    policy = json.dumps({"deadLetterTargetArn": dead.arn, "maxReceiveCount": 1})
    queue = Queue(sqs, f"{PREFIX}-holder.fifo", RedrivePolicy=policy, **fifo)
    for body in ["1", "2"]:
        sent = queue.send(body, MessageGroupId="g")
        queue.release(*queue.receive())
    until("the dead letters", lambda: dead.counts() == [2, 0, 0])
    [first] = dead.receive(MaxNumberOfMessages=1)
    assert first["Attributes"]["MessageDeduplicationId"] == first["MessageId"]
    sqs.start_message_move_task(SourceArn=dead.arn)
    dead.delete(first)
    [again] = queue.receive()
    assert again["MD5OfBody"] == sent["MD5OfMessageBody"]


def fifo_batch_fails_whole_without_an_id(sqs):
    queue = Queue(sqs, f"{PREFIX}-whole.fifo", FifoQueue="true")
    ids = {"MessageGroupId": "g", "MessageDeduplicationId": "d"}
    for name, value in ids.items():
        entries = [
            {"Id": "lacking", "MessageBody": "1", name: value},
            {"Id": "valid", "MessageBody": "2", **ids},
        ]
        batch = {"QueueUrl": queue.url, "Entries": entries}
        refused("InvalidParameterValue", sqs.send_message_batch, **batch)
    assert queue.poll() == []


def kcat_shares_the_topic(sqs):
    name = f"{PREFIX}-kafka"
    queue = Queue(sqs, name)

    def kcat(*words, value=None):
        command = ["kcat", "-b", KAFKA, "-t", name, *words]
        done = subprocess.run(
            command, input=value, capture_output=True, check=True, timeout=TIMEOUT_S
        )
        return done.stdout

    attributes = {"type": ATTRIBUTES["type"]}
    queue.send("from boto3", MessageAttributes=attributes, MessageGroupId="ada")
    assert kcat("-C", "-c1", "-o0", "-f", "%k|%h|%s") == b"ada|type=order|from boto3"
    queue.delete(*queue.receive())
    kcat("-P", "-k", "bob", "-H", "type=order", value=b"from kcat")
    [got] = queue.receive()
    assert (got["Body"], got["MessageAttributes"]) == ("from kcat", attributes)
    assert got["Attributes"]["MessageGroupId"] == "bob"
    kcat("-P", value=b"\x00\xff")
    [got] = queue.receive(MessageAttributeNames=[])
    assert got["Body"] == "AP8="
    assert got["MessageAttributes"]["tidelog.encoding"]["StringValue"] == "base64"
    kcat("-G", f"{PREFIX}-readers", "-c1", "-X", "auto.offset.reset=earliest", name)
    sqs.delete_queue(QueueUrl=queue.url)
    assert kcat("-C", "-c1", "-o0") == b"from boto3\n", "a group keeps the topic"


def queue_on_shared_topic_protects_it(sqs):
    """The test has made this queue, with a filter, on the topic of its name."""
    queue = Queue(sqs, f"{PREFIX}-filtered")
    refused("InvalidParameterValue", queue.send, body="not an order")
    queue.send("an order", MessageAttributes=ATTRIBUTES)
    assert bodies(queue.receive()) == ["an order"]
    shorter = {"QueueUrl": queue.url, "Attributes": {"MessageRetentionPeriod": "60"}}
    refused("InvalidAttributeValue", sqs.set_queue_attributes, **shorter)
    sqs.delete_queue(QueueUrl=queue.url)
    assert Queue(sqs, f"{PREFIX}-filtered").poll() == []


def bad_request_fails_alone(sqs):
    address = sqs.meta.endpoint_url.removeprefix("http://")
    connection = http.client.HTTPConnection(address, timeout=TIMEOUT_S)
    target = {"X-Amz-Target": "AmazonSQS.ListQueues"}
    for path, headers, body, status, code in [
        ("/", target, b'{"a"', 400, "MalformedInput"),
        ("/", {}, b"Action=%zz", 400, "MalformedQueryString"),
        ("/", {"Origin": "http://localhost"}, b"Action=ListQueues", 403, "Access"),
        ("/?Action=ListQueues", {}, b"", 400, "AWS.SimpleQueueService.Unsupported"),
        ("/", target, b" " * (8 * 2**20 + 1), 413, "RequestEntityTooLarge"),
        ("/", target, b"{}", 200, ""),
    ]:
        connection.request("POST", path, body, headers)
        response = connection.getresponse()
        text = response.read()
        assert response.status == status, text
        assert response.getheader("x-amzn-query-error", "").startswith(code), text


STORIES = [
    message_is_hidden_until_deleted_or_released,
    entries_of_batches_fail_alone,
    delay_of_message_replaces_that_of_queue,
    queue_keeps_attributes_and_tags_until_deleted,
    dead_letters_are_moved_back,
    fifo_queue_keeps_order_and_drops_duplicates,
    move_task_waits_for_a_group_in_flight,
    fifo_batch_fails_whole_without_an_id,
    kcat_shares_the_topic,
    queue_on_shared_topic_protects_it,
    bad_request_fails_alone,
    trace_of_a_request_reaches_its_messages,
    policy_may_have_null_members,
]

if __name__ == "__main__":
    clients = [connect(endpoint, attempts=3) for endpoint in ENDPOINTS]
    with ThreadPoolExecutor(len(STORIES)) as pool:
        runs = [
            pool.submit(story, clients[number % len(clients)])
            for number, story in enumerate(STORIES)
        ]
    for run in runs:
        run.result()
    print(clients[0].meta.service_model.protocol)
