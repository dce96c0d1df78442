// Sends orders with AWS's SDK, and works them off with sqs-consumer. The arguments are the queues.

import { createInterface } from 'node:readline';
import { CreateQueueCommand, SendMessageCommand, SQSClient } from '@aws-sdk/client-sqs';
import { Consumer } from 'sqs-consumer';

const sqs = new SQSClient({});
const urls = new Map();

for (const name of process.argv.slice(2)) {
  const Attributes = { VisibilityTimeout: '10', ...(name.endsWith('.fifo') && { FifoQueue: 'true' }) };
  const { QueueUrl } = await sqs.send(new CreateQueueCommand({ QueueName: name, Attributes }));
  urls.set(name, QueueUrl);
  const consumer = Consumer.create({
    queueUrl: QueueUrl,
    batchSize: 10,
    suppressFifoWarning: true,
    handleMessageBatch: async (messages) => {
      for (const message of messages) console.log(name, message.Body);
      return messages;
    },
  });
  consumer.on('error', console.error);
  consumer.on('processing_error', console.error);
  consumer.start();
}

for await (const line of createInterface({ input: process.stdin })) {
  const [name, ...orders] = line.split(' ');
  for (const order of orders) {
    const fifo = { MessageGroupId: order.split('-')[0], MessageDeduplicationId: order };
    const message = { QueueUrl: urls.get(name), MessageBody: order, ...(name.endsWith('.fifo') && fifo) };
    await sqs.send(new SendMessageCommand(message));
  }
}
process.exit();
