// Which topics are large, busy or read too slowly?

import { call } from './api.js';
import { spark } from './chart.js';
import { button, field, h, link } from './dom.js';
import { dialog, lag, listing, missing, table } from './table.js';
import { bytes, clock, count, rate, sentence } from './text.js';

export const createTopic = (page) => dialog('New topic', 'Create the topic', async ({ topic, partitions, replicas }) => {
  const number = ({ value }) => (value ? Number(value) : undefined), name = topic.value.trim();
  await call('POST', ['topics'], { body: { name, partitions: number(partitions), replication_factor: number(replicas) } });
  page.go(['topics', name]);
},
field('Name', { name: 'topic', required: true }),
field('Partitions, or empty for the default', { name: 'partitions', type: 'number', min: 1, max: 10000 }),
field('Replicas of each, or empty for the default', { name: 'replicas', type: 'number', min: 1, max: 99 }));

export const restore = (page, name, id) => call('POST', ['topics', name, 'restore'], { body: { id } })
  .then(() => page.go(['topics', name], `${name} is back, with its records.`), (error) => page.say(sentence(error.message)));

const deleted = (page, all) => all.length > 0 && [h('h2', {}, 'Deleted topics'), table('Deleted topics', [['Topic'], ['Kept until'], ['Action', 'n']], all.map(({ name, id, restorable_until: until }) =>
  [name, clock(until), page.mayChange && button('Restore', () => restore(page, name, id), { class: 'link', 'aria-label': `Restore ${name}` })]))];

export const topics = (page) => {
  const list = listing(page, 'topics', '-rate');
  const none = ({ find, similar }) => h('p', { class: 'quiet' }, find ? `No topic has “${find}” in its name.` : 'There are no topics yet.',
    similar && [' Did you mean ', link(['topics', similar], similar), '?']);
  return {
    load: () => Promise.all([list.load(), page.get(['deleted-topics'], { limit: 20 }).catch(() => ({ topics: [] }))]),
    draw: ([data, gone]) => [
      h('h1', {}, 'Topics'),
      h('div', { class: 'bar' }, list.find(), page.mayChange && button('New topic', () => createTopic(page))),
      missing(data),
      data.total ? table('Topics', [
        list.column('Topic', '', 'name'), ['Last hour', 'wide'], list.column('Records/s', 'n', '-rate'), list.column('Size', 'n', '-size'),
        list.column('Partitions', 'n wide', '-partitions'), list.column('Largest lag', 'n', '-lag'),
      ], data.topics.map((one) => [
        link(['topics', one.name], one.name), spark(one.last_hour), rate(one.records_per_second), bytes(one.size_bytes), count(one.partitions), lag(one.lag),
      ])) : none(data),
      list.footer(data),
      deleted(page, gone.topics),
    ],
  };
};
