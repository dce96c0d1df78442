// Which topics are large, busy or read too slowly?

import { call } from './api.js';
import { spark } from './chart.js';
import { button, field, h, link } from './dom.js';
import { dialog, lag, listing, missing, table } from './table.js';
import { bytes, count, rate } from './text.js';

export const createTopic = (page) => dialog('New topic', 'Create the topic', async ({ topic, partitions, replicas }) => {
  const number = ({ value }) => (value ? Number(value) : undefined), name = topic.value.trim();
  await call('POST', ['topics'], { body: { name, partitions: number(partitions), replication_factor: number(replicas) } });
  page.go(['topics', name]);
},
field('Name', { name: 'topic', required: true }),
field('Partitions, or empty for the default', { name: 'partitions', type: 'number', min: 1, max: 10000 }),
field('Replicas of each, or empty for the default', { name: 'replicas', type: 'number', min: 1, max: 99 }));

export const topics = (page) => {
  const list = listing(page, 'topics', '-rate');
  const none = ({ find, similar }) => h('p', { class: 'quiet' }, find ? `No topic has “${find}” in its name.` : 'There are no topics yet.',
    similar && [' Did you mean ', link(['topics', similar], similar), '?']);
  return {
    load: list.load,
    draw: (data) => [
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
    ],
  };
};
