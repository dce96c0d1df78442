// Who is connected?

/** @import { Page } from './states.js' */

import { call } from './api.js';
import { confirmDanger, dangerButton } from './danger.js';
import { h, quiet } from './dom.js';
import { listing, table } from './table.js';
import { bytes, count, counted, duration } from './text.js';

/** @typedef {{number: number, prefetch: number, consumers: number, unacked: number}} Channel */
/**
 * @typedef {{
 *   id: string, broker: number, user: string | null, protocol: string, client: string,
 *   address: string, age_ms: number, received_bytes: number, sent_bytes: number,
 *   channel_count: number, channels: Channel[],
 * }} Connection
 */
/**
 * @typedef {{
 *   connections: Connection[], total: number, find?: string, brokers_missing: number[],
 *   users: {name: string, connections: number}[],
 * }} List
 */

const SHOWN_CHANNELS = 3;

/** @type {(page: Page, connection: Connection) => Node} */
const closeButton = (page, { id, user, client, address }) => {
  const run = async () => {
    const { closed } = await call('DELETE', ['connections', id]);
    page.say(closed ? `Connection ${id} is closing.` : `Connection ${id} had ended before.`);
    page.refresh();
  };
  const title = `Close connection ${id}`;
  const text = [
    `It belongs to ${user || client || 'a client'} at ${address}, which may connect again. `,
    'Unacknowledged messages are delivered again, and exclusive queues end with their messages.',
  ];
  const ask = () => confirmDanger(`${title}?`, 'Close it', run, h('p', {}, text));
  return dangerButton('Close', ask, { class: 'link danger', 'aria-label': title });
};

/** @type {(connection: Connection) => unknown} */
const channels = (one) =>
  one.protocol === 'amqp' && [
    counted(one.channel_count, 'channel'),
    one.channels.slice(0, SHOWN_CHANNELS).map(({ number, unacked, prefetch }) => {
      const limit = prefetch ? `prefetch ${count(prefetch)}` : 'no prefetch';
      return h('div', { class: 'meaning' }, `${number}: ${count(unacked)} unacked, ${limit}`);
    }),
  ];

/** @param {Page} page */
export const connections = (page) => {
  const list = listing(page, 'connections', 'name');
  const columns = () => [
    list.column('User', '', 'name'),
    ['Client'],
    ['Channels', 'wide'],
    list.column('Age', 'n wide', '-age'),
    list.column('Traffic', 'n wide', '-traffic'),
    ['Action', 'n'],
  ];
  /** @type {(connection: Connection) => boolean} */
  const mayClose = ({ user }) => page.may('alter', 'cluster') || (user === page.user && page.mayChange);
  /** @type {(connection: Connection) => unknown[]} */
  const row = (one) => [
    one.user ?? quiet('no login'),
    [
      one.client || quiet('no name'),
      h('div', { class: 'meaning' }, `${one.protocol} from ${one.address} to broker ${one.broker}`),
    ],
    channels(one),
    duration(one.age_ms),
    [h('div', {}, `${bytes(one.received_bytes)} in`), `${bytes(one.sent_bytes)} out`],
    mayClose(one) && closeButton(page, one),
  ];
  /** @type {(data: List, seesAll: boolean) => string} */
  const summary = ({ users }, seesAll) => {
    if (!seesAll) return 'You see only your own connections. The others need describe on the cluster.';
    const counts = users.map((one) => `${one.name} has ${count(one.connections)}`);
    return counts.length ? `The users with the most: ${counts.join(', ')}.` : '';
  };
  return {
    load: () => Promise.all([list.load(), page.has('describe', 'cluster')]),
    /** @param {[List, boolean]} loaded */
    draw: ([data, seesAll]) => [
      h('h1', {}, 'Connections'),
      h('p', { class: 'quiet' }, summary(data, seesAll)),
      h(
        'p',
        { class: 'warn' },
        data.brokers_missing.length > 0 && `Broker ${data.brokers_missing.join(' and ')} did not answer.`,
      ),
      h('div', { class: 'bar' }, list.find()),
      data.total
        ? table('Connections', columns(), data.connections.map(row))
        : h('p', { class: 'quiet' }, 'No connection matches.'),
      list.footer(data),
    ],
  };
};
