"""Runs the order service with boto3. With `--existing`, it only publishes and receives."""

import sys

import boto3
import shop

IS_SET_UP = sys.argv[1:] == ["--existing"]
sns, sqs = boto3.client("sns"), boto3.client("sqs")


def subscribe(topic_arn: str, name: str, attributes: dict[str, str]) -> None:
    fifo = {"FifoQueue": "true"} if name.endswith(".fifo") else {}
    url = sqs.create_queue(QueueName=name, Attributes=fifo)["QueueUrl"]
    found = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["QueueArn"])
    arn = found["Attributes"]["QueueArn"]
    policy = shop.policy(arn, topic_arn)
    sqs.set_queue_attributes(QueueUrl=url, Attributes={"Policy": policy})
    sns.subscribe(
        TopicArn=topic_arn, Protocol="sqs", Endpoint=arn, Attributes=attributes
    )


def work(name: str, url: str) -> None:
    for message in shop.poll(sqs, url):
        shop.report_message(name, message)
        sqs.delete_message(QueueUrl=url, ReceiptHandle=message["ReceiptHandle"])


topics = {}
for suffix in shop.SUFFIXES:
    topic = f"order-placed{suffix}"
    fifo = {"FifoTopic": "true"} if suffix else {}
    # This also finds the ARN of an existing topic.
    topics[topic] = sns.create_topic(Name=topic, Attributes=fifo)["TopicArn"]
    for service, attributes in shop.SUBSCRIPTIONS.items():
        queue = service + suffix
        if not IS_SET_UP:
            subscribe(topics[topic], queue, attributes)
        shop.repeat(work, queue, sqs.get_queue_url(QueueName=queue)["QueueUrl"])
for order in shop.orders():
    sns.publish(TopicArn=topics[order.topic], **order.parameters())
