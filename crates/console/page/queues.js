// Which queues have a backlog, dead letters or no workers?

/** @import { Fields, Page, Queue } from './states.js' */

import { call } from './api.js';
import { button, field, h, link, quiet } from './dom.js';
import { waitText } from './rates.js';
import { deadOf } from './states.js';
import { dialog, lag, listing, table } from './table.js';
import { count, duration, rate } from './text.js';
import { vhostChoice } from './vhosts.js';

/** @type {Record<string, string>} */
const CONDITIONS = {
  dead_letters_unread: 'unread dead letters',
  no_owner: 'no owner',
};

/** @type {(page: Page, topic?: string, prefix?: string) => void} */
const createQueue = (page, topic, prefix) => {
  /** @type {(fields: Fields) => Promise<void>} */
  const create = async ({ queue, topics, lock, attempts, backoff, letters, beginning }) => {
    /** @type {(input: HTMLInputElement) => string | undefined} */
    const given = ({ value }) => value.trim() || undefined;
    const name = queue.value.trim();
    const named = topics.value.split(/[\s,]+/).filter(Boolean);
    const body = {
      name,
      topics: named.length ? named : undefined,
      lock: given(lock),
      attempts: given(attempts),
      backoff: given(backoff),
      dead_letters: given(letters),
      from: beginning.checked ? 'beginning' : 'latest',
    };
    await call('POST', ['queues'], { body });
    page.go(['queues', name]);
  };
  dialog(
    'New queue',
    'Create the queue',
    create,
    field('Name', { name: 'queue', required: true, value: prefix || undefined }),
    field('Topics, separated by commas, or empty for a job queue with its own', {
      name: 'topics',
      value: topic,
    }),
    field('Lock: how long a worker may hold a message, or empty for 30s', { name: 'lock' }),
    field('Attempts before a message is dead, or empty for 5', { name: 'attempts' }),
    field('Backoff: the pause before the first retry, such as 10s, or empty for none', { name: 'backoff' }),
    field('Dead-letter topic, or empty to keep dead records in the queue', { name: 'letters' }),
    h(
      'label',
      { class: 'tick' },
      h('input', { type: 'checkbox', name: 'beginning', checked: true }),
      'Include the records that the topics already have',
    ),
  );
};

/** @type {(queue: Queue) => unknown[]} */
const row = (queue) => {
  const dead = deadOf(queue);
  return [
    [
      link(['queues', queue.name], queue.name),
      queue.hindrance && h('span', { class: 'warn' }, ` ${CONDITIONS[queue.hindrance.kind] ?? 'held up'}`),
    ],
    lag(queue.available),
    count(queue.acquired),
    count(queue.delayed),
    dead ? link(['queues', queue.name, 'dead'], count(dead)) : quiet(count(dead)),
    queue.oldest_timestamp === null ? quiet('–') : duration(Date.now() - queue.oldest_timestamp),
    rate(queue.rates?.incoming ?? null),
    rate(queue.rates?.accepted ?? null),
    waitText(queue.rates?.mean_wait_ms ?? null),
    count(queue.worker_count),
  ];
};

/** @typedef {{queues: Queue[], total: number, find?: string}} QueuePage */

/**
 * The list of all queues, or of those that read a topic.
 * @param {Page} page
 * @param {string} [topic]
 */
export const queueList = (page, topic) => {
  const list = listing(page, 'queues', '-available', topic ? ['topics', topic, 'queues'] : ['queues']);
  const vhost = topic ? undefined : vhostChoice(page, list.change);
  const columns = () => [
    list.column('Queue', '', 'name'),
    list.column('Available', 'n', '-available'),
    list.column('Acquired', 'n wide', '-acquired'),
    list.column('Delayed', 'n wide', '-delayed'),
    list.column('Dead', 'n', '-dead'),
    list.column('Oldest', 'n wide', '-age'),
    list.column('In/s', 'n wide', '-incoming'),
    list.column('Accepted/s', 'n wide', '-accepted'),
    list.column('Wait', 'n wide', '-wait'),
    list.column('Workers', 'n', '-workers'),
  ];
  /** @type {(find?: string) => Node} */
  const none = (find) =>
    h(
      'p',
      { class: 'quiet' },
      find || page.query.vhost
        ? `No queue ${find ? `has “${find}” in its name` : 'is in this vhost'}.`
        : [
            'There are no queues yet. This creates one: ',
            h('code', {}, `tidelog queue create NAME${topic ? ` --topic ${topic}` : ''}`),
          ],
    );
  return {
    load: async () => (await Promise.all([list.load(), vhost?.load()]))[0],
    /** @param {QueuePage} data */
    draw: (data) => [
      h(
        'div',
        { class: 'bar' },
        list.find(),
        vhost?.draw(),
        page.mayChange && button('New queue', () => createQueue(page, topic, vhost?.prefix())),
      ),
      data.total ? table('Queues', columns(), data.queues.map(row)) : none(data.find),
      list.footer(data),
    ],
  };
};

/** @param {Page} page */
export const queues = (page) => {
  const { load, draw } = queueList(page);
  const title = () => h('div', { class: 'title' }, h('h1', {}, 'Queues'), link(['policies'], 'Policies'));
  return { load, draw: (/** @type {QueuePage} */ data) => [title(), draw(data)] };
};
