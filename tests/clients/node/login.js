// Logs in to a secure cluster with kafkajs: node login.js PLAN
// tests/src/kafka/login.rs describes the plan and the output.

import { readFileSync } from 'node:fs'
import { setTimeout } from 'node:timers/promises'
import kafkajs from 'kafkajs'

const { Kafka, Partitioners, logLevel } = kafkajs
const TIMEOUT_MS = 60_000

function client ({ bootstrap, ca, mechanism, user, password, cert, key }) {
  const own = mechanism ? {} : { cert: readFileSync(cert), key: readFileSync(key) }
  return new Kafka({
    brokers: bootstrap.split(','),
    ssl: { ca: readFileSync(ca), ...own },
    sasl: mechanism ? { mechanism: mechanism.toLowerCase(), username: user, password } : undefined,
    // The default of one second is too short for many TLS handshakes on a busy machine.
    connectionTimeout: 10_000,
    logLevel: logLevel.NOTHING
  })
}

async function write (kafka, { name, topic, duration_ms: durationMs }) {
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner })
  await producer.connect()
  const send = value => producer.send({ topic, messages: [{ value }] })
  for (const end = Date.now() + durationMs; Date.now() < end;) await send('filler')
  await send(name)
  await producer.disconnect()
}

async function read (kafka, { name, topic, group }) {
  const consumer = kafka.consumer({ groupId: group, maxWaitTimeInMs: 200 })
  await consumer.connect()
  await consumer.subscribe({ topic, fromBeginning: true })
  await new Promise((resolve, reject) => {
    consumer.on(consumer.events.CRASH, ({ payload }) => reject(payload.error))
    const eachMessage = async ({ partition, message }) => {
      if (String(message.value) !== name) return
      await consumer.commitOffsets([{ topic, partition, offset: String(Number(message.offset) + 1) }])
      resolve()
    }
    consumer.run({ autoCommit: false, eachMessage }).catch(reject)
  })
  await consumer.disconnect()
}

async function run (attempt) {
  const kafka = client(attempt)
  if (attempt.writes) await write(kafka, attempt)
  if (attempt.group) await read(kafka, attempt)
  return 'done'
}

const deadline = setTimeout(TIMEOUT_MS, 'timed out')
await Promise.all(JSON.parse(readFileSync(process.argv[2])).map(async attempt => {
  console.log(attempt.name, await Promise.race([run(attempt).catch(String), deadline]))
}))
process.exit()
