// Which partitions are moving, how far are they, and what holds them up?

/** @import { Fields, Page } from './states.js' */

import { call } from './api.js';
import { confirmDanger, dangerButton } from './danger.js';
import { button, field, h, link, quiet } from './dom.js';
import { lacking } from './rights.js';
import { dialog, listing, table } from './table.js';
import { bytes, count, counted, duration, sentence } from './text.js';
import { exactSize } from './units.js';

/**
 * @typedef {{
 *   topic: string, partition: number, from: number | null, to: number | null,
 *   copied_bytes: number | null, size_bytes: number | null, state: string, description: string,
 * }} Transfer
 */
/** @typedef {{broker: number, description: string, needs_operator: boolean}} Retirement */
/**
 * @typedef {{
 *   transfers: Transfer[], total: number, moving: number, held_up: number, left_bytes: number,
 *   left_seconds: number, bytes_per_second: number, retiring: Retirement[],
 *   voter_change: string | null, stale: string | null, find?: string,
 * }} Moves
 */

/** @type {(moves: Moves) => unknown} */
const summary = ({ moving, held_up: held, left_bytes: left, left_seconds: seconds }) => {
  if (!moving) return 'No partition is moving.';
  const start = `${counted(moving, 'replica')} to move: ${bytes(left)} left`;
  // An estimate by the rate is wrong for a move that is held up.
  if (!held) return `${start}, about ${duration(Math.max(1, seconds) * 1000)}.`;
  return [`${start}. `, h('span', { class: 'warn' }, `${count(held)} ${held === 1 ? 'is' : 'are'} held up.`)];
};

/** @type {(retirement: Retirement) => Node} */
export const retirement = ({ description, needs_operator: isStuck }) =>
  h('p', { class: isStuck && 'warn' }, sentence(description));

/**
 * Draws the overview's line about moves, which is empty while the cluster keeps its shape.
 * @type {(moves: Moves | null) => Node}
 */
export const movesLine = (moves) =>
  h(
    'div',
    {},
    moves && [
      moves.moving > 0 && h('p', {}, summary(moves), ' ', link(['moves'], 'Show the moves')),
      moves.retiring.map(retirement),
    ],
  );

/** @type {(page: Page, now: number) => void} */
const changeRate = (page, now) => {
  /** @type {(fields: Fields) => Promise<void>} */
  const save = async ({ rate }) => {
    await call('PATCH', ['moves'], { body: { bytes_per_second: rate.value.trim() || null } });
    page.refresh();
  };
  dialog(
    'Change the rate of moves',
    'Save',
    save,
    h('p', {}, 'It applies at once to each broker that receives copies, and stays for later moves.'),
    field('Size per second, such as 20MiB, or empty for the default', {
      name: 'rate',
      value: exactSize(now).typed,
    }),
  );
};

/** @type {(page: Page, only?: Transfer) => void} */
const cancel = (page, only) => {
  const run = async () => {
    const body = { topic: only?.topic, partition: only?.partition };
    const { cancelled } = await call('POST', ['moves', 'cancel'], { body });
    page.say(cancelled ? `${counted(cancelled, 'move')} cancelled.` : 'No move was running any more.');
    page.refresh();
  };
  const [title, action, subject] = only
    ? [`Cancel the move of ${only.topic} ${only.partition}?`, 'Cancel the move', 'The partition stays']
    : ['Cancel all moves?', 'Cancel the moves', 'Each partition stays'];
  const text = `${subject} on its old brokers, and the new copies are deleted.`;
  confirmDanger(title, action, run, h('p', {}, text)).nextElementSibling?.replaceChildren('Keep moving');
};

/** @type {(transfer: Transfer) => unknown} */
const progress = ({ topic, partition, to, copied_bytes: copied, size_bytes: size }) => {
  if (to === null) return quiet('nothing to copy');
  if (copied === null || size === null) return quiet('not known');
  return [
    h('progress', {
      max: size || 1,
      value: Math.min(copied, size),
      'aria-label': `Copy of ${topic} ${partition}`,
    }),
    h('div', { class: 'quiet' }, `${bytes(copied)} of ${bytes(size)}`.replace(/(?<=\d) /g, '\xa0')),
  ];
};

/** @type {(word: string, id: number | null) => unknown} */
const end = (word, id) => id !== null && [` ${word}\xa0`, link(['brokers', id], `broker\xa0${id}`)];

/** @type {(page: Page, transfer: Transfer) => unknown[]} */
const row = (page, one) => [
  [
    link(['topics', one.topic, 'partitions'], `${one.topic} ${one.partition}`),
    h('p', { class: 'meaning' }, end('from', one.from), end('to', one.to)),
  ],
  progress(one),
  h('span', { class: !['copying', 'queued'].includes(one.state) && 'warn' }, one.description),
  button('Cancel', () => cancel(page, one), {
    class: 'link danger',
    'aria-label': `Cancel the move of ${one.topic} ${one.partition}`,
  }),
];

const idle = () =>
  h(
    'p',
    { class: 'quiet' },
    'These commands start moves: ',
    ['topic move', 'cluster balance', 'cluster decommission'].map((words) => [
      h('code', {}, `tidelog ${words}`),
      ' ',
    ]),
  );

/** @param {Page} page */
export const moves = (page) => {
  const list = listing(page, 'transfers', '-state', ['moves']);
  /** @type {(data: Moves) => unknown} */
  const transfers = (data) => {
    if (!data.total) return h('p', { class: 'quiet' }, `No moving topic has “${data.find}” in its name.`);
    const columns = [
      list.column('Partition', '', 'name'),
      list.column('Copied', '', '-size'),
      list.column('State', '', '-state'),
    ];
    if (page.may('alter', 'cluster')) columns.push(['Action', 'n']);
    return table(
      'Moves',
      columns,
      data.transfers.map((one) => row(page, one).slice(0, columns.length)),
    );
  };
  /** @type {(data: Moves) => unknown} */
  const draw = (data) => [
    h('p', { class: 'warn' }, data.stale && sentence(`this may be out of date: ${data.stale}`)),
    h('p', {}, summary(data), ` Each broker copies up to ${exactSize(data.bytes_per_second).shown}/s.`),
    h('div', {}, data.retiring.map(retirement), data.voter_change && h('p', {}, sentence(data.voter_change))),
    h(
      'div',
      { class: 'bar' },
      page.may('alter', 'cluster') && [
        button('Change the rate', () => changeRate(page, data.bytes_per_second)),
        data.moving > 0 && dangerButton('Cancel all moves', () => cancel(page)),
      ],
    ),
    data.moving ? [h('div', { class: 'bar' }, list.find()), transfers(data), list.footer(data)] : idle(),
  ];
  return {
    load: async () => (await page.has('describe', 'cluster')) && list.load(),
    /** @param {Moves | false} data */
    draw: (data) => [h('h1', {}, 'Moves'), data ? draw(data) : lacking('the moves', 'describe')],
  };
};
