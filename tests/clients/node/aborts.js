// Node's part in the judge of aborts. proving/src/bin/judges/aborts/programs.rs describes it.

import { createInterface } from 'node:readline';

const [library, role, broker, topic] = process.argv.slice(2);
const TIMEOUT_MS = 15_000;
const groupId = `${library}-${topic}`;

/**
 * Returns the name of the innermost error.
 * @param {any} error
 * @returns {string}
 */
function kind(error) {
  const inner = error.errors?.[0] ?? error.cause;
  return inner ? kind(inner) : (error.apiId ?? error.type ?? error.code ?? error.name);
}

/**
 * @param {() => Promise<any>} begin
 * @param {(record: {key: Buffer, value: Buffer}) => object} request
 */
async function obey(begin, request) {
  let transaction;
  for await (const line of createInterface({ input: process.stdin })) {
    const [call, key] = line.split(' ');
    try {
      if (call === 'begin') transaction = await begin();
      else if (key) await transaction.send(request({ key: Buffer.from(key), value: Buffer.from('v') }));
      else await transaction[call]();
      console.log('ok');
    } catch (error) {
      console.error(error);
      console.log(kind(error));
    }
  }
}

if (library === 'kafkajs') {
  const { Kafka, logLevel } = (await import('kafkajs')).default;
  const kafka = new Kafka({ brokers: [broker], logLevel: logLevel.ERROR });
  if (role === 'read') {
    const consumer = kafka.consumer({ groupId });
    await consumer.connect();
    await consumer.subscribe({ topic, fromBeginning: true });
    await consumer.run({ eachMessage: async ({ message }) => console.log(String(message.key)) });
  } else {
    const producer = kafka.producer({
      transactionalId: topic,
      transactionTimeout: TIMEOUT_MS,
      idempotent: true,
    });
    await producer.connect();
    await obey(
      () => producer.transaction(),
      (record) => ({ topic, messages: [record] }),
    );
  }
} else {
  const { Consumer, Producer } = await import('@platformatic/kafka');
  const client = { clientId: 'judge', bootstrapBrokers: [broker], retries: 50, retryDelay: 100 };
  if (role === 'read') {
    const consumer = new Consumer({ ...client, groupId, maxBytes: 2 ** 20, maxWaitTime: 200 });
    for await (const { key } of await consumer.consume({ topics: [topic], mode: 'earliest' })) {
      console.log(String(key));
    }
  } else {
    // By default the library claims producer id 0, which Kafka fences if it knows the transactional id.
    const unknown = { producerId: -1n, producerEpoch: -1 };
    const producer = new Producer({
      ...client,
      ...unknown,
      transactionalId: topic,
      timeout: TIMEOUT_MS,
      idempotent: true,
    });
    await obey(
      () => producer.beginTransaction(),
      (record) => ({ messages: [{ topic, ...record }] }),
    );
  }
}
