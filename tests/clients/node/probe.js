// The probe of `cargo xtask measure kills` for kafkajs and @platformatic/kafka.
// proving/src/bin/measure/kills/probe.rs describes its arguments and output.

import { setTimeout } from 'node:timers/promises'

const [library, bootstrap, topic, partitions, pauseMs, settings] = process.argv.slice(2)
const brokers = bootstrap.split(',')
const tuned = settings === 'tuned'
const value = Buffer.from('probe')

const libraries = {
  async kafkajs () {
    const { Kafka, logLevel } = (await import('kafkajs')).default
    const retry = tuned ? { initialRetryTime: 50, maxRetryTime: 100 } : {}
    const producer = new Kafka({ brokers, retry, logLevel: logLevel.ERROR }).producer()
    await producer.connect()
    return async partition => {
      const acks = await producer.send({ topic, acks: -1, messages: [{ partition, value }] })
      if (acks.length === 0) throw new Error('send() resolved without an acknowledgement')
    }
  },

  async platformatic () {
    const { Producer } = await import('@platformatic/kafka')
    const retry = tuned ? { retryDelay: 50, metadataMaxAge: 250 } : {}
    const producer = new Producer({ clientId: 'probe', bootstrapBrokers: brokers, ...retry })
    return partition => producer.send({ acks: -1, messages: [{ topic, partition, value }] })
  }
}

async function write (send, partition) {
  for (;;) {
    const sent = Date.now()
    try {
      await send(partition)
      console.log(`${partition} ${sent} ${Date.now()}`)
    } catch (error) {
      console.error(String(error))
    }
    await setTimeout(Number(pauseMs))
  }
}

const send = await libraries[library]()
await Promise.all(Array.from({ length: Number(partitions) }, (_, index) => write(send, index)))
