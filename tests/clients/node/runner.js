// Runs the tests that the command line names: node SCRIPT HOST:PORT,... TEST...

import { randomUUID } from 'node:crypto'
import { setTimeout } from 'node:timers/promises'

const CONDITION_TIMEOUT_MS = 60_000
const TEST_TIMEOUT_MS = 120_000
const POLL_MS = 50

export const brokers = process.argv[2].split(',')

// The numbers from `from` to before `to`, as strings.
export function numbers (from, to) {
  return Array.from({ length: to - from }, (_, index) => String(from + index))
}

// Calls `check` until it no longer throws. Its last error is thrown at the deadline.
export async function eventually (check) {
  const deadline = Date.now() + CONDITION_TIMEOUT_MS
  for (;;) {
    try {
      return await check()
    } catch (error) {
      if (Date.now() > deadline) throw error
    }
    await setTimeout(POLL_MS)
  }
}

// Runs the tests concurrently and exits. Each gets a fresh name for its topic and group.
export async function run (tests) {
  const deadline = setTimeout(TEST_TIMEOUT_MS).then(() => { throw new Error('timed out') })
  await Promise.all(process.argv.slice(3).map(async test => {
    try {
      await Promise.race([tests[test](`${test}-${randomUUID()}`), deadline])
      console.log(`PASSED ${test}`)
    } catch (error) {
      console.log(`FAILED ${test}`)
      console.dir(error, { depth: 6 })
      process.exitCode = 1
    }
  }))
  process.exit()
}
