// Where is my message? One record's state in a queue, with its content.

/** @import { Description, Failure, Fields, Page, Position, Status } from './states.js' */

import { amqpLines, otherHeaders } from './amqp.js';
import { form, h, href, link } from './dom.js';
import { part, value } from './record.js';
import { place, stateText } from './states.js';
import { clock, count, sentence, utc } from './text.js';

const MAX_HEADERS = 200;
const ID_HEADER = 'tidelog.message-id';
/** The filters for the id of a record, of a dead letter, and of an AMQP message. */
const ID_HEADERS = [ID_HEADER, `__dlq.original.${ID_HEADER}`, 'amqp.message_id'];
const HOUR_MS = 3_600_000;
/** Maximum number of requests with which one topic is searched. */
const MAX_STEPS = 20;
/** Maximum number of queues that are asked for an SQS MessageId. */
const MAX_QUEUES = 10;
const UUID = /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/i;
const POSITION = /^(?:([^:]+):)?(\d+):(\d+)$/;

/** @type {(position: Position) => Node} */
const recordLink = (position) =>
  link(['topics', position.topic, position.partition, position.offset], place(position));

/**
 * Draws a record's history and content.
 * @type {(status: Status) => unknown[]}
 */
export const message = (status) => {
  const { state, record, time } = status;
  const timeName = { acquired: 'Locked until', delayed: 'Delayed until' }[state] ?? 'Since';
  const headers = otherHeaders(record);
  // A list of dead letters has the copy's timestamp, which is the time of death.
  const isCopy = state === 'dead_letter' && record?.timestamp === time;
  const lines = [
    ['Record', recordLink(status)],
    ['State', stateText(state)],
    [timeName, time && clock(time, true)],
    ['Sent', record && !isCopy && clock(record.timestamp, true)],
    ['Worker', status.worker],
    ['Deliveries', status.deliveries > 0 && count(status.deliveries)],
    ['First delivery', status.first_delivery && clock(status.first_delivery, true)],
    ['Reason', status.reason],
    ['Waits for', status.waits_for !== null && recordLink({ ...status, offset: status.waits_for })],
    ['Copy', status.dead_letter?.topic && recordLink(status.dead_letter)],
    ['Key', record && part(record, 'key', 4096)],
    ...amqpLines(record),
    ...headers
      .slice(0, MAX_HEADERS)
      .map((one) => ['Header', [part(one, 'key', 300), ': ', part(one, 'value', 4096)]]),
  ];
  const isMissing = !record && !['not_written', 'deleted'].includes(state);
  return [
    h(
      'dl',
      { class: 'mono' },
      lines.map(([name, text]) => text && [h('dt', {}, name), h('dd', {}, text)]),
    ),
    record && h('pre', { tabindex: 0, role: 'region', 'aria-label': 'Value' }, value(record)),
    h(
      'p',
      { class: 'quiet full' },
      (status.value_cut || headers.length > MAX_HEADERS) &&
        'Only a part is shown. Open the record for the rest.',
      isMissing && 'The content is deleted or unreadable, or you may not read it.',
    ),
  ];
};

/**
 * Searches the last hour of a queue's topics, or back to its oldest message if that is older. Returns
 * the position of the newest record with this id.
 * @type {(page: Page, queue: Description, id: string) => Promise<string>}
 */
const search = async (page, { topics, oldest_timestamp: oldest }, id) => {
  const isOld = oldest !== null && oldest < Date.now() - HOUR_MS;
  const from = isOld ? `@${utc(oldest)}` : '-1h';
  const pattern = id.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&');
  /** @type {{position: string, timestamp: number} | undefined} */
  let newest;
  let isWhole = true;
  for (const [topic, header] of topics.flatMap((one) => ID_HEADERS.map((name) => [one, name]))) {
    const filter = { filter_header: `${header}=^${pattern}$`, from, order: 'newest', limit: 1 };
    /** @type {{records: (Position & {timestamp: number})[], remaining: number, before?: string, partitions_missing?: number[]}} */
    let answer = { records: [], remaining: 1 };
    for (let step = 0; step < MAX_STEPS && answer.remaining && !answer.records.length; step++) {
      answer = await page.get(['topics', topic, 'records'], { ...filter, before: answer.before });
    }
    const [found] = answer.records;
    isWhole &&= !answer.remaining && !answer.partitions_missing;
    if (found && found.timestamp >= (newest?.timestamp ?? -Infinity))
      newest = { position: `${topic}:${found.partition}:${found.offset}`, timestamp: found.timestamp };
  }
  if (newest) return newest.position;
  const span = isOld ? `since ${clock(oldest)}` : 'of the last hour';
  const searched = isWhole ? `no record ${span}` : 'the search ended early, and no record so far';
  throw {
    message: `${searched} has this ${ID_HEADER} or message-id. To search further, use the topic's page`,
  };
};

/**
 * Returns the queue and the position of the message with this SQS MessageId, if there is one. A
 * dead letter keeps the id of its original, so the queues in which it may have died are asked too.
 * @type {(page: Page, queue: Description, id: string) => Promise<string[] | undefined>}
 */
const bySqsId = async (page, queue, id) => {
  if (!UUID.test(id)) return undefined;
  for (const name of [queue.name, ...queue.source_queues].slice(0, MAX_QUEUES)) {
    try {
      const { messages } = await page.get(['queues', name, 'messages'], { sqs_message_id: id });
      if (messages[0].state !== 'not_written') return [name, place(messages[0])];
    } catch (failure) {
      // A producer's own id may have the same form.
      if (![400, 403, 404].includes(/** @type {Failure} */ (failure).status ?? 0)) throw failure;
    }
  }
  return undefined;
};

/**
 * The form that finds a record by its position or id. The position is part of the page's address.
 * @param {Page} page
 * @param {string} name
 */
export const finder = (page, name) => ({
  /** @returns {Promise<{status?: Status, problem?: string}>} */
  async load() {
    if (!page.query.find) return {};
    const [whole, topic, partition, offset] = page.query.find.match(POSITION) ?? [];
    if (!whole)
      return { problem: 'A position is PARTITION:OFFSET, such as 2:41, or TOPIC:PARTITION:OFFSET.' };
    return page.get(['queues', name, 'messages', partition, offset], { topic }).then(
      (status) => ({ status }),
      (/** @type {Failure} */ failure) => ({ problem: sentence(failure.message) }),
    );
  },
  /**
   * @param {{status?: Status, problem?: string}} result
   * @param {Description} queue
   */
  draw({ status, problem }, queue) {
    /** @type {(fields: Fields) => Promise<void>} */
    const find = async ({ position }) => {
      let text = position.value.trim();
      try {
        if (text && !POSITION.test(text)) {
          page.say('Searching for the message id.');
          const [home, found] = (await bySqsId(page, queue, text)) ?? [name, await search(page, queue, text)];
          if (home !== name) return location.assign(href(['queues', home], { find: found }));
          text = found;
        }
        page.say();
      } catch (failure) {
        page.say(sentence(/** @type {Failure} */ (failure).message));
        text = '';
      }
      page.remember({ find: text });
      page.refresh();
    };
    const input = h('input', {
      type: 'search',
      name: 'position',
      placeholder: '0:41, or its id',
      autocomplete: 'off',
      value: page.query.find,
    });
    return [
      form(
        { class: 'bar' },
        find,
        h('label', { class: 'grow' }, 'Find a message', input),
        h('button', {}, 'Find'),
      ),
      h('p', { class: 'bad', role: 'alert' }, problem),
      h('p', { class: 'unseen', role: 'status' }, status && `The message is ${stateText(status.state)}.`),
      status && h('section', { class: 'open single', 'aria-label': 'Message' }, message(status)),
    ];
  },
});
