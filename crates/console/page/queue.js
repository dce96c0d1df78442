// Is this queue being worked off? The frame, and the tabs other than the dead letters.

/** @import { Counts, Failure, Hindrance, Page, Queue, Status } from './states.js' */

import { call } from './api.js';
import { chart, span } from './chart.js';
import { configTable } from './configs.js';
import { confirmDanger, dangerButton } from './danger.js';
import { h, href, link, quiet } from './dom.js';
import { letters } from './letters.js';
import { finder } from './message.js';
import { deadOf } from './states.js';
import { lag, longTable, table } from './table.js';
import { count, counted, duration, sentence } from './text.js';

/** @typedef {Counts & {topic: string, partition: number, hindrance: Hindrance}} Partition */
/**
 * @typedef {Queue & {
 *   partitions: Partition[], workers: {name: string, sessions: number, acquired: number}[],
 *   configs: Record<string, string>, default_configs: Record<string, string>, owner: string | null,
 * }} Description
 */
/** @typedef {{load?: () => Promise<unknown>, draw: (own: any, queue: Description) => unknown}} Tab */

const TABS = [
  ['', 'Activity'],
  ['dead', 'Dead letters'],
  ['configs', 'Configs'],
];

/** @type {(queue: Queue) => string} */
const facts = (queue) => {
  if (queue.available === null) return 'The counts are not known.';
  const all = [
    `${count(queue.available)} available`,
    `${count(queue.acquired)} acquired`,
    `${count(queue.delayed)} delayed`,
    `${count(deadOf(queue))} dead`,
    queue.oldest_timestamp !== null && `the oldest is ${duration(Date.now() - queue.oldest_timestamp)} old`,
    counted(queue.worker_count, 'worker'),
  ];
  return all
    .filter(Boolean)
    .join(' · ')
    .replace(/(?<=\d) /g, '\xa0');
};

/** @type {(queue: Description) => unknown} */
const workers = (queue) => {
  if (!queue.workers.length) return h('p', { class: 'quiet' }, 'No worker waits or holds a record.');
  const rows = queue.workers.map((one) => [
    one.name || quiet('unknown'),
    count(one.sessions),
    count(one.acquired),
  ]);
  return table('Workers', [['Worker'], ['Polls and streams', 'n'], ['Acquired', 'n']], rows);
};

/** @type {(partition: Partition) => unknown[]} */
const partitionRow = (one) => [
  [
    h(
      'a',
      { href: href(['topics', one.topic], { partition: one.partition }) },
      `${one.topic} ${one.partition}`,
    ),
    one.hindrance && h('p', { class: 'warn' }, sentence(one.hindrance.message)),
  ],
  lag(one.available),
  count(one.acquired),
  count(one.delayed),
  count(one.dead),
];

/** @type {(page: Page, history: unknown, queue: Queue) => unknown} */
const backlogChart = (page, history, { available, acquired, delayed }) => {
  const now = available === null ? undefined : available + (acquired ?? 0) + (delayed ?? 0);
  const options = { unit: count, now };
  return chart(page, 'Backlog', [['unfinished records', history]], options);
};

/** @type {(page: Page, name: string) => Tab} */
const activity = (page, name) => {
  const find = finder(page, name);
  const columns = [
    ['Partition'],
    ['Available', 'n'],
    ['Acquired', 'n'],
    ['Delayed', 'n wide'],
    ['Dead in place', 'n wide'],
  ];
  return {
    load: () => Promise.all([find.load(), page.get(['history', 'queues', name], span(page))]),
    /** @param {[{status?: Status, problem?: string}, {backlog: unknown}]} own */
    draw: ([found, { backlog }], queue) => [
      h('div', {}, find.draw(found, queue.topics)),
      h('div', {}, backlogChart(page, backlog, queue)),
      h('h2', {}, 'Workers'),
      workers(queue),
      h('h2', {}, 'Partitions'),
      longTable(page, 'Partitions of the queue', columns, queue.partitions, partitionRow),
    ],
  };
};

/** @type {(page: Page, name: string) => Promise<void>} */
const purge = async (page, name) => {
  const path = ['queues', name, 'purge'];
  const run = async () => {
    page.say(`${counted((await call('POST', path)).purged, 'record')} purged.`);
    page.refresh();
  };
  try {
    page.say('Counting the records.');
    const { purged } = await call('POST', path, { body: { preview: true } });
    page.say();
    const text = `It has ${counted(purged, 'unfinished record')}. No worker will get them. The topics keep them.`;
    if (!document.querySelector('dialog'))
      confirmDanger(`Purge ${name}?`, 'Purge the queue', run, h('p', {}, text));
  } catch (failure) {
    page.say(sentence(/** @type {Failure} */ (failure).message));
  }
};

/** @type {(page: Page, name: string) => void} */
const remove = (page, name) => {
  const run = async () => {
    await call('DELETE', ['queues', name]);
    page.go(['queues'], `${name} was deleted.`);
  };
  const text =
    'Its workers will fail, and its state is deleted for good. Its topics and its dead-letter topic stay.';
  confirmDanger(`Delete ${name}?`, 'Delete the queue', run, h('p', {}, text));
};

/** @type {(page: Page, name: string) => Tab} */
const configs = (page, name) => ({
  draw(_, queue) {
    const all = Object.entries({ ...queue.default_configs, ...queue.configs }).sort();
    const rows = all.map(([config, value]) => ({ name: config, value, default: !(config in queue.configs) }));
    return [
      configTable(page, 'queue', name, rows),
      page.may('delete', 'group') &&
        h(
          'div',
          { class: 'bar' },
          dangerButton('Purge queue', () => purge(page, name)),
          dangerButton('Delete queue', () => remove(page, name)),
        ),
    ];
  },
});

/**
 * @param {Page} page
 * @param {string} name
 * @param {string} [path]
 */
export const queue = (page, name, path) => {
  const shown = path === 'dead' || path === 'configs' ? path : '';
  /** @type {Tab} */
  const tab = { '': activity, dead: letters, configs }[shown](page, name);
  // A tab that fails leaves the frame, which may show the reason.
  const loadTab = () =>
    tab.load?.().then(
      (own) => ({ own }),
      (/** @type {Failure} */ failure) => ({ problem: sentence(failure.message) }),
    ) ?? {};
  /** @type {(tab: string[]) => Node} */
  const tabLink = ([to, text]) =>
    h(
      'a',
      { href: href(['queues', name, ...(to ? [to] : [])]), 'aria-current': to === shown && 'page' },
      text,
    );
  return {
    load: () => Promise.all([page.get(['queues', name]), loadTab()]),
    /** @param {[Description, {own?: unknown, problem?: string}]} data */
    draw: ([data, { own, problem }]) => [
      h('h1', {}, name),
      h('p', { class: 'quiet full' }, facts(data)),
      h(
        'p',
        { class: 'quiet full' },
        data.topics.length > 0 && [
          'It reads ',
          data.topics.map((topic, at) => [at > 0 && ', ', link(['topics', topic], topic)]),
          '. ',
        ],
        data.dead_letter_topic
          ? ['Dead letters go to ', link(['topics', data.dead_letter_topic], data.dead_letter_topic), '.']
          : 'Dead records stay in the queue.',
        data.owner && ` They are copied with the rights of ${data.owner}.`,
      ),
      h('p', { class: 'notice warn' }, data.hindrance && sentence(data.hindrance.message)),
      h('nav', { class: 'tabs', 'aria-label': 'This queue' }, TABS.map(tabLink)),
      problem ? h('p', { class: 'bar bad' }, problem) : tab.draw(own, data),
    ],
  };
};
