// The states of a record in a queue, and the types that screens share.

/** @import { Holder } from './amqp.js' */

/**
 * The object that `app.js` gives to a screen.
 * @typedef {object} Page
 * @property {string | null | undefined} user The user who is logged in.
 * @property {boolean} mayChange False in a read-only console.
 * @property {(operation: string, resource: Resource) => boolean} may True if this change will work.
 * @property {(operation: string, resource: Resource) => Promise<boolean>} has Waits for the rights.
 * @property {boolean} isOpen True if the console's broker needs no login.
 * @property {Record<string, string | undefined>} query
 * @property {(path: (string | number)[], query?: object) => Promise<any>} get
 * @property {(change: object) => void} remember
 * @property {(...text: (string | Node)[]) => void} say
 * @property {(path: string[], ...text: string[]) => void} go
 * @property {() => void} redraw
 * @property {() => void} refresh
 * @property {() => void} [onEscape]
 */

/** @typedef {'cluster' | 'topic' | 'group'} Resource */
/** @typedef {Record<string, HTMLInputElement>} Fields */
/** @typedef {{status?: number, message: string}} Failure */
/** @typedef {{kind: string, message: string} | null} Hindrance */
/** @typedef {Record<'available' | 'acquired' | 'delayed' | 'dead', number | null>} Counts */
/** @typedef {{topic: string | null, partition: number, offset: number}} Position */

/**
 * @typedef {Counts & {
 *   name: string, topics: string[], oldest_timestamp: number | null, worker_count: number,
 *   hindrance: Hindrance, dead_letter_topic: string | null, dead_letters: number | null,
 *   rates: Rates | null, has_own_topic: boolean,
 * }} Queue
 */

/**
 * @typedef {Record<'time' | 'incoming' | 'delivered' | 'accepted' | 'released' | 'dead', number>
 *   & Record<'mean_wait_ms' | 'max_wait_ms', number | null>} Rates
 */
/** @typedef {Counts & {topic: string, partition: number, hindrance: Hindrance}} Partition */
/** @typedef {{name: string, sessions: number, acquired: number, drained: boolean}} Worker */

/**
 * A queue as the API describes it, with the caller's rights on its first topic.
 * @typedef {Queue & {
 *   partitions: Partition[], workers: Worker[], history: Rates[], source_queues: string[],
 *   configs: Record<string, string>, default_configs: Record<string, string>, owner: string | null,
 *   has_own_dead_letters: boolean, has_access_policy: boolean,
 *   hasOnTopic: (operation: string) => boolean,
 *   dropped: Record<string, number>, dead_letter_route?: LetterRoute | null,
 *   policy?: string | null, operator_policy?: string | null, config_policies?: Record<string, string>,
 * }} Description
 */

/** @typedef {{name: string, messages: number | null, worker_count: number}} Parking */
/** @typedef {{exchange: string | null, queues: Parking[], others: number}} LetterRoute */

/**
 * A tab of a queue's page.
 * @typedef {object} Tab
 * @property {(queue: Description) => Promise<unknown>} [load]
 * @property {(own: any, queue: Description) => unknown} draw
 */

/**
 * @typedef {Position & {
 *   state: string, deliveries: number, first_delivery: number | null, time: number | null,
 *   worker: string | null, reason: string | null, dead_letter: Position | null,
 *   record: (Holder & {timestamp: number}) | null, value_cut: boolean,
 *   waits_for: number | null,
 * }} Status
 */

/** @type {Record<string, string | undefined>} */
const STATES = {
  not_written: 'not written yet',
  not_scanned: 'not looked at yet',
  available: 'available',
  delayed: 'delayed',
  acquired: 'acquired',
  dead: 'dead',
  dead_letter: 'dead, and copied to the dead-letter topic or exchange',
  accepted: 'accepted',
  discarded: 'discarded',
  done: 'done',
  before_start: "before the queue's start, or purged",
  deleted: 'deleted from the topic',
  behind_key: 'waiting for another record with the same key',
  filtered_out: "left out by the queue's filter",
};

/** @type {(state: string) => string} */
export const stateText = (state) => STATES[state] ?? 'in an unknown state';

/** @type {(position: Position) => string} */
export const place = ({ topic, partition, offset }) => `${topic}:${partition}:${offset}`;

/**
 * Counts a queue's dead records, wherever they are kept.
 * @type {(queue: Queue) => number | null}
 */
export const deadOf = (queue) => (queue.dead === null ? null : queue.dead + (queue.dead_letters ?? 0));

/**
 * True if the caller has a worker's rights, which a redrive and the freeing of locks need too.
 * @type {(page: Page, queue: Description) => boolean}
 */
export const mayWork = (page, queue) => page.may('read', 'group') && queue.hasOnTopic('read');
