// Tests of a three-broker cluster through @platformatic/kafka.

import assert from 'node:assert/strict'
import {
  Admin, ConfigResourceTypes, Consumer, IncrementalAlterConfigOperationTypes, Producer,
  stringDeserializers, stringSerializers
} from '@platformatic/kafka'
import { brokers, eventually, numbers, run } from './runner.js'

const client = { clientId: 'judge', bootstrapBrokers: brokers, retries: 50, retryDelay: 100 }
const CLASSIC = { heartbeatInterval: 500 }
const KIP_848 = { groupProtocol: 'consumer' }

// Returns an admin client of its own: one that is shared merges concurrent calls of one kind.
async function createTopic (topic, partitions = 1) {
  const admin = new Admin(client)
  await admin.createTopics({ topics: [topic], partitions, replicas: 3 })
  for (const broker of brokers) {
    const asking = new Admin({ ...client, bootstrapBrokers: [broker] })
    await eventually(async () => assert.ok((await asking.listTopics()).includes(topic)))
    await asking.close()
  }
  return admin
}

function newProducer (options) {
  return new Producer({ ...client, serializers: stringSerializers, acks: -1, ...options })
}

async function produce (topic, values) {
  const producer = newProducer()
  await producer.send({ messages: values.map(value => ({ topic, key: value, value })) })
  await producer.close()
}

// Starts a member of the group that is named after the topic.
async function join (topic, protocol = CLASSIC) {
  const deserializers = stringDeserializers
  const consumer = new Consumer({ ...client, ...protocol, groupId: topic, deserializers })
  const from = { mode: 'committed', fallbackMode: 'earliest' }
  const options = { topics: [topic], autocommit: false, maxWaitTime: 200, ...from }
  const stream = await consumer.consume(options)
  const messages = []
  stream.on('data', message => messages.push(message))
  return {
    messages,
    partitions: () => consumer.assignments.flatMap(({ partitions }) => partitions),
    async commit () {
      const newest = new Map(messages.map(message => [message.partition, message]))
      for (const message of newest.values()) await message.commit()
    },
    async leave () {
      await stream.close()
      await consumer.close()
    }
  }
}

// Joins, reads at least `count` messages, commits and leaves.
async function consume (topic, count) {
  const { messages, commit, leave } = await join(topic)
  await eventually(() => assert.ok(messages.length >= count, `${messages.length} of ${count} read`))
  await commit()
  await leave()
  return messages
}

const valuesOf = messages => messages.map(({ value }) => value)

async function sharePartitions (topic, protocol) {
  await createTopic(topic, 4)
  const members = await Promise.all([join(topic, protocol), join(topic, protocol)])
  await eventually(() => assert.deepEqual(members.map(one => one.partitions().length), [2, 2]))
  const read = () => valuesOf(members.flatMap(one => one.messages)).sort((a, b) => a - b)
  await produce(topic, numbers(0, 40))
  await eventually(() => assert.deepEqual(read(), numbers(0, 40)))
  await Promise.all(members.map(one => one.commit()))
  await members[0].leave()
  await eventually(() => assert.equal(members[1].partitions().length, 4))
  await produce(topic, numbers(40, 80))
  await eventually(() => assert.deepEqual(read(), numbers(0, 80)))
}

await run({
  async records_come_back_unchanged (topic) {
    await createTopic(topic)
    const headers = new Map([['city', 'Zürich']])
    const timestamp = BigInt(Date.now())
    const codecs = ['none', 'gzip', 'snappy', 'lz4', 'zstd']
    const sent = codecs.map(key => ({ key, value: key.repeat(1000), headers, timestamp }))
    const producer = newProducer()
    for (const message of sent) {
      await producer.send({ compression: message.key, messages: [{ topic, ...message }] })
    }
    const read = await consume(topic, sent.length)
    assert.deepEqual(
      read.map(({ key, value, headers, timestamp }) => ({ key, value, headers, timestamp })),
      sent
    )
  },

  // Every producer of this library names id 0 and epoch 0 in InitProducerId. A broker that believes
  // it takes one producer's batches for another's retries, and acknowledges them unstored.
  async producers_keep_their_records_apart (topic) {
    await createTopic(topic)
    const producers = [1, 2, 3].map(() => newProducer({ idempotent: true }))
    for (const value of numbers(0, 15)) {
      const { offsets } = await producers[value % 3].send({ messages: [{ topic, value }] })
      assert.equal(offsets[0].offset, BigInt(value))
    }
    assert.equal(new Set(producers.map(({ producerId }) => producerId)).size, 3)
    assert.deepEqual(valuesOf(await consume(topic, 15)), numbers(0, 15))
  },

  group_shares_partitions: topic => sharePartitions(topic, CLASSIC),

  group_shares_partitions_by_kip_848: topic => sharePartitions(topic, KIP_848),

  async group_resumes_at_its_commit (topic) {
    await createTopic(topic)
    for (const values of [numbers(0, 5), numbers(5, 10)]) {
      await produce(topic, values)
      assert.deepEqual(valuesOf(await consume(topic, 5)), values)
    }
  },

  async admin_manages_topics (topic) {
    const admin = await createTopic(topic)
    const resource = { resourceType: ConfigResourceTypes.TOPIC, resourceName: topic }
    const configOperation = IncrementalAlterConfigOperationTypes.SET
    const configs = [{ name: 'retention.ms', configOperation, value: '3600000' }]
    await admin.incrementalAlterConfigs({ resources: [{ ...resource, configs }] })
    await eventually(async () => {
      const asked = { ...resource, configurationKeys: ['retention.ms'] }
      const [described] = await admin.describeConfigs({ resources: [asked] })
      assert.equal(described.configs[0].value, '3600000')
    })

    await produce(topic, numbers(0, 3))
    await produce(topic, numbers(3, 5))
    const partitions = [{ partition: 0, offset: 3n }]
    const [trimmed] = await admin.deleteRecords({ topics: [{ name: topic, partitions }] })
    assert.equal(trimmed.partitions[0].lowWatermark, 3n)

    await admin.createPartitions({ topics: [{ name: topic, count: 2, assignments: null }] })
    await eventually(async () => {
      const { topics } = await admin.metadata({ topics: [topic], forceUpdate: true })
      assert.equal(topics.get(topic).partitionsCount, 2)
    })

    await admin.deleteTopics({ topics: [topic] })
    await eventually(async () => assert.ok(!(await admin.listTopics()).includes(topic)))
  },

  async admin_manages_groups (topic) {
    const groups = [topic]
    const admin = await createTopic(topic)
    await produce(topic, numbers(0, 5))
    const offsets = { name: topic, partitionOffsets: [{ partition: 0, offset: 2n }] }
    await admin.alterConsumerGroupOffsets({ groupId: topic, topics: [offsets] })
    const [{ topics }] = await admin.listConsumerGroupOffsets({ groups })
    assert.equal(topics[0].partitions[0].committedOffset, 2n)

    const { messages, leave } = await join(topic)
    await eventually(() => assert.deepEqual(valuesOf(messages), numbers(2, 5)))
    assert.equal((await admin.describeGroups({ groups })).get(topic).members.size, 1)
    assert.ok((await admin.listGroups()).has(topic))
    await leave()
    await admin.deleteGroups({ groups })
    assert.ok(!(await admin.listGroups()).has(topic))
  }
})
