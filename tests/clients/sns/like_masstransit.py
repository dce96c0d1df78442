"""Runs the order service with boto3, by the calls that MassTransit makes.

The service starts twice. Its first release has other subscriptions, which the second must change.
"""

import itertools

import boto3
import shop
from botocore.exceptions import ClientError

sns, sqs = boto3.client("sns"), boto3.client("sqs")


def find_or_create_topic(name: str) -> str:
    page = sns.list_topics(NextToken="")
    assert "NextToken" not in page, page
    for topic in page["Topics"]:
        if topic["TopicArn"].endswith(f":{name}"):
            return str(topic["TopicArn"])
    fifo = {"FifoTopic": "true"} if name.endswith(".fifo") else {}
    arn = sns.create_topic(Name=name, Attributes=fifo, Tags=[])["TopicArn"]
    assert sns.get_topic_attributes(TopicArn=arn)["Attributes"]["TopicArn"] == arn
    return str(arn)


def find_or_create_queue(name: str) -> str:
    try:
        return str(sqs.get_queue_url(QueueName=name)["QueueUrl"])
    except sqs.exceptions.QueueDoesNotExist:
        fifo = {"FifoQueue": "true"} if name.endswith(".fifo") else {}
        return str(sqs.create_queue(QueueName=name, Attributes=fifo)["QueueUrl"])


def update_subscription(topic: str, queue: str, wanted: dict[str, str]) -> None:
    listed = sns.list_subscriptions_by_topic(TopicArn=topic)["Subscriptions"]
    [arn] = [
        one["SubscriptionArn"]
        for one in listed
        if (one["TopicArn"], one["Protocol"], one["Endpoint"]) == (topic, "sqs", queue)
    ]
    old = sns.get_subscription_attributes(SubscriptionArn=arn)["Attributes"]
    for name, value in wanted.items() - old.items():
        sns.set_subscription_attributes(
            SubscriptionArn=arn, AttributeName=name, AttributeValue=value
        )


def subscribe(topic: str, url: str, wanted: dict[str, str]) -> None:
    found = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["All"])["Attributes"]
    queue = found["QueueArn"]
    try:
        sns.subscribe(TopicArn=topic, Protocol="sqs", Endpoint=queue, Attributes=wanted)
    except ClientError as failure:
        error = failure.response["Error"]
        if error["Code"] != "InvalidParameter" or "exists" not in error["Message"]:
            raise
        update_subscription(topic, queue, wanted)
        assert topic in found["Policy"], "the first release has set a policy"
    if topic not in found.get("Policy", ""):
        policy = shop.policy(queue, topic)
        sqs.set_queue_attributes(QueueUrl=url, Attributes={"Policy": policy})


def start(subscriptions: dict[str, dict[str, str]]) -> dict[str, str]:
    """Returns the ARNs of the topics and the URLs of the queues, by name."""
    found = {}
    for suffix in shop.SUFFIXES:
        topic = f"order-placed{suffix}"
        found[topic] = find_or_create_topic(topic)
        for service, attributes in subscriptions.items():
            found[service + suffix] = find_or_create_queue(service + suffix)
            subscribe(found[topic], found[service + suffix], attributes)
    return found


def work(name: str, url: str) -> None:
    entries = []
    for index, message in enumerate(shop.poll(sqs, url)):
        shop.report_message(name, message)
        entries.append({"Id": str(index), "ReceiptHandle": message["ReceiptHandle"]})
    if entries:
        result = sqs.delete_message_batch(QueueUrl=url, Entries=entries)
        assert not result.get("Failed"), result


first = start({name: {"RawMessageDelivery": "true"} for name in shop.SUBSCRIPTIONS})
assert start(shop.SUBSCRIPTIONS) == first
for name, url in first.items():
    if name.startswith("shop-"):
        shop.repeat(work, name, url)
orders = shop.orders()
while batch := list(itertools.islice(orders, 10)):
    result = sns.publish_batch(
        TopicArn=first[batch[0].topic],
        PublishBatchRequestEntries=[
            {"Id": str(index), **order.parameters()}
            for index, order in enumerate(batch)
        ],
    )
    assert len(result["Successful"]) == len(batch), result
