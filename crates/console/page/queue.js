// Is this queue being worked off? The frame, and the tabs for its activity and its configs.

/** @import { Description, Failure, Fields, Page } from './states.js' */
/** @import { Partition, Queue, Status, Tab } from './states.js' */

import { call } from './api.js';
import { chart, span } from './chart.js';
import { configTable } from './configs.js';
import { confirmDanger, dangerButton } from './danger.js';
import { h, href } from './dom.js';
import { head } from './head.js';
import { letters } from './letters.js';
import { finder } from './message.js';
import { peek } from './peek.js';
import { rateCharts } from './rates.js';
import { ownRights } from './rights.js';
import { routing } from './routing.js';
import { lag, longTable } from './table.js';
import { count, counted, sentence } from './text.js';
import { workers } from './workers.js';

const TABS = [
  ['', 'Activity'],
  ['messages', 'Messages'],
  ['dead', 'Dead letters'],
  ['routing', 'Routing'],
  ['configs', 'Configs'],
];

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

/** @type {(page: Page, queue: Description) => unknown} */
const drops = (page, queue) => {
  const all = Object.entries(queue.dropped);
  /** @type {(entry: [string, number]) => unknown[]} */
  const row = ([reason, records]) => [reason.replace('_', ' '), count(records)];
  const columns = [['Reason'], ['Records', 'n']];
  return all.length > 0 && [h('h2', {}, 'Dropped'), longTable(page, 'Dropped records', columns, all, row)];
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
      h('div', {}, find.draw(found, queue)),
      h('div', { class: 'three' }, queue.rates && rateCharts(page, queue.history)),
      h('div', {}, backlogChart(page, backlog, queue)),
      h('div', {}, drops(page, queue)),
      h('h2', {}, 'Workers'),
      h('div', {}, workers(page, queue)),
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

/** @type {(page: Page, queue: Description) => void} */
const remove = (page, queue) => {
  /** @type {(fields: Fields) => Promise<void>} */
  const run = async ({ withOwn }) => {
    const query = { with_own: withOwn?.checked };
    const { deleted_topics: deleted = [], kept_topics: kept = [] } = await call(
      'DELETE',
      ['queues', queue.name],
      { query },
    );
    page.go(
      ['queues'],
      `${queue.name} was deleted.`,
      deleted.length ? ` Topics deleted with it: ${deleted.join(', ')}.` : '',
      kept.length ? ` Topics that stay, because others may need them: ${kept.join(', ')}.` : '',
    );
  };
  const own = `its topic${queue.has_own_dead_letters ? ` and the dead letters in ${queue.dead_letter_topic}` : ''}`;
  const tick = h('input', { type: 'checkbox', name: 'withOwn', checked: true });
  confirmDanger(
    `Delete ${queue.name}?`,
    'Delete the queue',
    run,
    h('p', {}, 'Its workers will fail, and its state is deleted permanently.'),
    queue.has_own_topic && queue.hasOnTopic('delete')
      ? h(
          'label',
          { class: 'tick stored' },
          tick,
          `Also delete ${own}, unless other queues or groups need them`,
        )
      : h('p', {}, 'Its topics and its dead-letter topic stay.'),
  );
};

/** @type {(page: Page, name: string) => Tab} */
const configs = (page, name) => ({
  draw(_, queue) {
    const all = Object.entries({ ...queue.default_configs, ...queue.configs }).sort();
    const rows = all.map(([config, value]) => ({
      name: config,
      value,
      default: !(config in queue.configs),
      policy: queue.config_policies?.[config],
    }));
    return [
      configTable(page, 'queue', name, rows),
      queue.has_access_policy &&
        h('p', { class: 'quiet' }, 'Its IAM Policy is only stored, and neither grants nor limits anything.'),
      page.may('delete', 'group') &&
        h(
          'div',
          { class: 'bar' },
          dangerButton('Purge queue', () => purge(page, name)),
          dangerButton('Delete queue', () => remove(page, queue)),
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
  const shown =
    path === 'messages' || path === 'dead' || path === 'routing' || path === 'configs' ? path : '';
  const tab = { '': activity, messages: peek, dead: letters, routing, configs }[shown](page, name);
  const load = async () => {
    const described = await page.get(['queues', name]);
    const rights = ownRights(page.get, 'topics', described.topics[0]);
    if (described.topics.length) await rights.refresh();
    /** @type {Description} */
    const data = {
      ...described,
      hasOnTopic: (/** @type {string} */ operation) => rights.has(operation, 'topic'),
    };
    // A tab that fails leaves the frame, which may show the reason.
    try {
      return { data, own: await tab.load?.(data) };
    } catch (failure) {
      return { data, problem: sentence(/** @type {Failure} */ (failure).message) };
    }
  };
  /** @type {(tab: string[]) => Node} */
  const tabLink = ([to, text]) =>
    h(
      'a',
      { href: href(['queues', name, ...(to ? [to] : [])]), 'aria-current': to === shown && 'page' },
      text,
    );
  return {
    load,
    /** @param {{data: Description, own?: unknown, problem?: string}} loaded */
    draw: ({ data, own, problem }) => [
      head(page, data),
      h('nav', { class: 'tabs', 'aria-label': 'This queue' }, TABS.map(tabLink)),
      problem ? h('p', { class: 'bar bad' }, problem) : tab.draw(own, data),
    ],
  };
};
