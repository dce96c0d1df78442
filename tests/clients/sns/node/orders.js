// Runs the order service with AWS's SDK for JavaScript.

import { createInterface } from 'node:readline';
import { SNS } from '@aws-sdk/client-sns';
import { SQS } from '@aws-sdk/client-sqs';

const TO_SHIP = { delivery: ['parcel'], cents: [{ numeric: ['>=', 1000] }] };
const SUBSCRIPTIONS = {
  'shop-inventory': { RawMessageDelivery: 'true' },
  'shop-payment': {},
  'shop-shipping': { RawMessageDelivery: 'true', FilterPolicy: JSON.stringify(TO_SHIP) },
};
const sns = new SNS({});
const sqs = new SQS({});

async function subscribe(TopicArn, QueueName, Attributes) {
  const fifo = QueueName.endsWith('.fifo') ? { FifoQueue: 'true' } : {};
  const { QueueUrl } = await sqs.createQueue({ QueueName, Attributes: fifo });
  const { QueueArn } = (await sqs.getQueueAttributes({ QueueUrl, AttributeNames: ['QueueArn'] })).Attributes;
  const statement = {
    Effect: 'Allow',
    Principal: { Service: 'sns.amazonaws.com' },
    Action: 'sqs:SendMessage',
    Resource: QueueArn,
    Condition: { ArnEquals: { 'aws:SourceArn': TopicArn } },
  };
  const Policy = JSON.stringify({ Version: '2012-10-17', Statement: [statement] });
  await sqs.setQueueAttributes({ QueueUrl, Attributes: { Policy } });
  await sns.subscribe({ TopicArn, Protocol: 'sqs', Endpoint: QueueArn, Attributes });
  return QueueUrl;
}

async function work(name, QueueUrl) {
  const poll = { QueueUrl, MaxNumberOfMessages: 10, WaitTimeSeconds: 20, MessageAttributeNames: ['All'] };
  for (;;) {
    for (const message of (await sqs.receiveMessage(poll)).Messages ?? []) {
      if (name.startsWith('shop-payment')) {
        const { Message, MessageAttributes } = JSON.parse(message.Body);
        console.log(name, MessageAttributes.delivery.Value, MessageAttributes.cents.Value, Message);
      } else {
        const { delivery, cents } = message.MessageAttributes;
        console.log(name, delivery.StringValue, cents.StringValue, message.Body);
      }
      await sqs.deleteMessage({ QueueUrl, ReceiptHandle: message.ReceiptHandle });
    }
  }
}

const topics = new Map();
for (const suffix of ['', '.fifo']) {
  const Name = `order-placed${suffix}`;
  const { TopicArn } = await sns.createTopic({ Name, Attributes: suffix ? { FifoTopic: 'true' } : {} });
  topics.set(Name, TopicArn);
  for (const [service, attributes] of Object.entries(SUBSCRIPTIONS)) {
    work(service + suffix, await subscribe(TopicArn, service + suffix, attributes));
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  const [topic, customer, id, delivery, cents, ...body] = line.split(' ');
  await sns.publish({
    TopicArn: topics.get(topic),
    Subject: 'OrderPlaced',
    Message: body.join(' '),
    MessageAttributes: {
      delivery: { DataType: 'String', StringValue: delivery },
      cents: { DataType: 'Number', StringValue: cents },
    },
    ...(topic.endsWith('.fifo') && { MessageGroupId: customer, MessageDeduplicationId: id }),
  });
}
process.exit();
