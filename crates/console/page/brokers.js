// Are the machines well, and equally loaded?

import { chart, span } from './chart.js';
import { h, link, quiet } from './dom.js';
import { missing, table } from './table.js';
import { bytes, clock, count, counted, duration } from './text.js';

export const traffic = (page, history) => history.may_describe_cluster && chart(page, 'Traffic',
  [['written', history.produced_bytes_per_second], ['read', history.fetched_bytes_per_second]], { isBytes: true, unit: (number) => `${bytes(number)}/s` });

export const aliveCount = (alive, all) => (alive === all ? counted(all, 'broker')
  : h('strong', { class: 'bad' }, `${count(alive)} of ${counted(all, 'broker')} alive`));

export const state = (broker) => [broker.alive
  ? ['alive', broker.leads_metadata && ', leads the metadata', broker.slow_disk && h('span', { class: 'warn' }, ', slow disk'),
    broker.sick && !broker.slow_disk && h('span', { class: 'warn' }, `, sick (${broker.sick})`)]
  : h('span', { class: 'bad' }, 'down', broker.down_since && ` since ${clock(broker.down_since)}`),
broker.retiring && h('span', { class: 'warn' }, ', retiring')];

export const disk = ({ disk_used_bytes: used, disk_free_bytes: free }) => (free === null ? quiet('–') : [
  h('div', { class: 'disk' }, h('span', { css: { width: `${((100 * used) / (used + free || 1)).toFixed(1)}%` } })), quiet(`${bytes(free)} free`),
]);

export const brokers = (page) => ({
  load: () => Promise.all([page.get(['brokers']), page.get(['history', 'cluster'], span(page))]),
  draw: ([data, history]) => [
    h('h1', {}, 'Brokers'),
    h('p', { class: 'quiet' }, aliveCount(data.brokers.filter((one) => one.alive).length, data.brokers.length), '.'),
    h('p', {}, link(['connections'], 'Connections')),
    missing(data),
    table('Brokers', [['Broker'], ['State'], ['Disk'], ['Leaders', 'n'], ['Replicas', 'n wide'], ['Uptime', 'n wide'], ['Version', 'wide']],
      data.brokers.map((one) => [
        [h('div', { class: 'whole' }, link(['brokers', one.id], `Broker\xa0${one.id}`)), h('div', { class: 'meaning' }, h('span', { class: 'wide' }, `${one.address} `), one.rack && `rack ${one.rack}`)],
        state(one), disk(one), count(one.leaders), count(one.replicas),
        one.uptime_ms === null ? '–' : duration(one.uptime_ms), one.version ?? '–',
      ])),
    data.may_describe_cluster ? traffic(page, history) : h('p', { class: 'quiet' }, 'Disks and traffic need a right. An administrator can give it: ',
      h('code', {}, 'tidelog acl add USER describe cluster')),
  ],
});
