// Tests of a three-broker cluster through kafkajs.

import assert from 'node:assert/strict'
import kafkajs from 'kafkajs'
import { brokers, eventually, numbers, run } from './runner.js'

const { CompressionTypes, ConfigResourceTypes, Kafka, Partitioners, logLevel } = kafkajs
const kafka = new Kafka({ brokers, logLevel: logLevel.WARN })

async function connected (client) {
  await client.connect()
  return client
}

// Returns an admin client of its own: one that is shared fails once any of its topics is deleted.
async function createTopic (topic, numPartitions = 1) {
  const admin = await connected(kafka.admin())
  const topics = [{ topic, numPartitions, replicationFactor: 3 }]
  assert.ok(await admin.createTopics({ topics, waitForLeaders: false }))
  await eventually(() => admin.fetchTopicOffsets(topic))
  return admin
}

function newProducer (options) {
  const createPartitioner = Partitioners.DefaultPartitioner
  return connected(kafka.producer({ createPartitioner, ...options }))
}

async function produce (topic, values) {
  const producer = await newProducer()
  await producer.send({ topic, messages: values.map(value => ({ key: value, value })) })
  await producer.disconnect()
}

// Starts a member of the group that is named after the topic.
async function join (topic, fromBeginning = true) {
  const options = { groupId: topic, heartbeatInterval: 500, maxWaitTimeInMs: 200 }
  const consumer = await connected(kafka.consumer(options))
  const member = { consumer, messages: [], partitions: [] }
  consumer.on(consumer.events.GROUP_JOIN, ({ payload }) => {
    member.partitions = payload.memberAssignment[topic] ?? []
  })
  await consumer.subscribe({ topic, fromBeginning })
  await consumer.run({ eachMessage: async ({ message }) => { member.messages.push(message) } })
  return member
}

// Joins, reads at least `count` messages, commits and leaves.
async function consume (topic, count, fromBeginning) {
  const { consumer, messages } = await join(topic, fromBeginning)
  await eventually(() => assert.ok(messages.length >= count, `${messages.length} of ${count} read`))
  await consumer.disconnect()
  return messages
}

const valuesOf = messages => messages.map(({ value }) => String(value))

await run({
  async records_come_back_unchanged (topic) {
    await createTopic(topic)
    const timestamp = String(Date.now())
    const bytes = Buffer.from([0, 255, 10])
    const messages = [
      { key: Buffer.from('Zürich'), value: bytes, headers: { trace: bytes }, timestamp },
      { key: null, value: Buffer.alloc(200_000, 'x'), headers: {}, timestamp },
      { key: bytes, value: null, headers: {}, timestamp }
    ]
    const producer = await newProducer()
    for (const compression of [CompressionTypes.None, CompressionTypes.GZIP]) {
      await producer.send({ topic, compression, messages })
    }
    const read = await consume(topic, 6)
    assert.deepEqual(read.map(({ offset }) => offset), numbers(0, 6))
    assert.deepEqual(
      read.map(({ key, value, headers, timestamp }) => ({ key, value, headers, timestamp })),
      [...messages, ...messages]
    )
  },

  async producers_keep_their_records_apart (topic) {
    await createTopic(topic)
    const producers = await Promise.all([1, 2, 3].map(() => newProducer({ idempotent: true })))
    for (const value of numbers(0, 15)) {
      const [{ baseOffset }] = await producers[value % 3].send({ topic, messages: [{ value }] })
      assert.equal(baseOffset, value)
    }
    assert.deepEqual(valuesOf(await consume(topic, 15)), numbers(0, 15))
  },

  async group_shares_partitions (topic) {
    await createTopic(topic, 4)
    const members = await Promise.all([join(topic), join(topic)])
    await eventually(() => assert.deepEqual(members.map(one => one.partitions.length), [2, 2]))
    const read = () => valuesOf(members.flatMap(one => one.messages)).sort((a, b) => a - b)
    await produce(topic, numbers(0, 40))
    await eventually(() => assert.deepEqual(read(), numbers(0, 40)))
    await members[0].consumer.disconnect()
    await eventually(() => assert.equal(members[1].partitions.length, 4))
    await produce(topic, numbers(40, 80))
    await eventually(() => assert.deepEqual(read(), numbers(0, 80)))
  },

  async group_resumes_at_its_commit (topic) {
    await createTopic(topic)
    for (const values of [numbers(0, 5), numbers(5, 10)]) {
      await produce(topic, values)
      assert.deepEqual(valuesOf(await consume(topic, 5)), values)
    }
  },

  // kafkajs resets by committing the offset -2, and needs to get that back. `resolveOffsets`
  // takes -1 for the end and commits that, so the group would skip every record.
  async group_reset_to_earliest_reads_everything (topic) {
    const admin = await createTopic(topic)
    await produce(topic, numbers(0, 5))
    await admin.resetOffsets({ groupId: topic, topic, earliest: true })
    await admin.fetchOffsets({ groupId: topic, topics: [topic], resolveOffsets: true })
    assert.deepEqual(valuesOf(await consume(topic, 5, false)), numbers(0, 5))
  },

  async admin_manages_topics (topic) {
    const admin = await createTopic(topic)
    assert.equal((await admin.describeCluster()).brokers.length, 3)
    assert.equal(await admin.createTopics({ topics: [{ topic }] }), false, 'it exists')

    const resource = { type: ConfigResourceTypes.TOPIC, name: topic }
    const configEntries = [{ name: 'retention.ms', value: '3600000' }]
    await admin.alterConfigs({ resources: [{ ...resource, configEntries }] })
    await eventually(async () => {
      const asked = { ...resource, configNames: ['retention.ms'] }
      const { resources } = await admin.describeConfigs({ resources: [asked] })
      assert.equal(resources[0].configEntries[0].configValue, '3600000')
    })

    await produce(topic, numbers(0, 3))
    await produce(topic, numbers(3, 5))
    await admin.deleteTopicRecords({ topic, partitions: [{ partition: 0, offset: '3' }] })
    const [{ low, high }] = await admin.fetchTopicOffsets(topic)
    assert.deepEqual([low, high], ['3', '5'])

    await admin.createPartitions({ topicPartitions: [{ topic, count: 2 }] })
    await eventually(async () => {
      const { topics } = await admin.fetchTopicMetadata({ topics: [topic] })
      assert.deepEqual(topics[0].partitions.map(({ isr }) => isr.length), [3, 3])
    })

    await admin.deleteTopics({ topics: [topic] })
    await eventually(async () => assert.ok(!(await admin.listTopics()).includes(topic)))
  },

  async admin_manages_groups (topic) {
    const groupId = topic
    const admin = await createTopic(topic)
    const listed = async () => (await admin.listGroups()).groups.map(group => group.groupId)
    await produce(topic, numbers(0, 5))
    const { consumer } = await join(topic)
    await eventually(async () => {
      const [{ partitions }] = await admin.fetchOffsets({ groupId, topics: [topic] })
      assert.equal(partitions[0].offset, '5')
    })
    const { groups: [group] } = await admin.describeGroups([groupId])
    assert.deepEqual([group.state, group.members.length], ['Stable', 1])
    assert.ok((await listed()).includes(groupId))
    await consumer.disconnect()
    await admin.deleteGroups([groupId])
    assert.ok(!(await listed()).includes(groupId))
  }
})
