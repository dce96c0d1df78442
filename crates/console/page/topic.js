// What is in this topic? The frame, and the tabs other than the records.

import { call } from './api.js';
import { chart, span } from './chart.js';
import { configTable } from './configs.js';
import { confirmDanger, dangerButton } from './danger.js';
import { button, h, href, link, links, quiet } from './dom.js';
import { addPartitions } from './partitions.js';
import { queueList } from './queues.js';
import { single } from './record.js';
import { records } from './records.js';
import { loadSchemas, schemas } from './schemas.js';
import { lag, longTable } from './table.js';
import { bytes, clock, count, counted, duration, rate } from './text.js';
import { restore } from './topics.js';

const TABS = [['', 'Records'], ['partitions', 'Partitions'], ['groups', 'Groups'], ['queues', 'Queues'], ['schemas', 'Schemas'], ['configs', 'Configs']];

const facts = (data) => {
  const config = (name) => data.configs.find((one) => one.name === name)?.value;
  const policy = config('cleanup.policy') ?? '', retention = Number(config('retention.ms'));
  return [
    `${counted(data.partitions.length, 'partition')} with ${counted(data.partitions[0].replicas.length, 'replica')}${data.partitions.length > 1 ? ' each' : ''}`,
    data.records !== null && counted(data.records, 'record'),
    data.size_bytes !== null && bytes(data.size_bytes),
    data.tiers && `${bytes(data.tiers.local_bytes)} on disk, ${bytes(data.tiers.archived_bytes)} in the bucket`,
    `${rate(data.records_per_second)} records/s`,
    policy.includes('compact') && 'compacted',
    policy.includes('delete') && (retention < 0 ? 'kept without a time limit' : `kept for ${duration(retention)}`),
  ].filter(Boolean).map((fact) => fact.replace(/(?<=\d) /g, '\xa0')).join(' · ');
};

const MAX_READERS = 10;

// Names the queues and groups that read the topic. `list` draws the names of one section.
const readers = (data, list) => {
  const some = (noun, names, total) => total > 0 && [`Read by the ${noun}${total > 1 ? 's' : ''} `, list(`${noun}s`, names.slice(0, MAX_READERS)),
    total > MAX_READERS && ` and ${count(total - MAX_READERS)} more`, '. '];
  return [data.queues ? some('queue', data.queues, data.queue_count) : 'Its queues could not be listed. ', some('group', data.groups.map(({ name }) => name), data.groups.length)];
};

// Transactions that are younger than this are part of normal work.
const NOTICE_AFTER_MS = 5000;

const holdups = ({ partitions, transactions }) => {
  const held = partitions.filter((one) => one.stable_offset !== null);
  const place = (ones) => (ones.length === 1 ? `partition ${ones[0].partition} at offset ${count(ones[0].stable_offset)}` : counted(ones.length, 'partition'));
  const named = transactions.filter((one) => Date.now() - one.since > NOTICE_AFTER_MS).slice(0, 3).map((one) =>
    `A transaction of ${one.id} has been open for ${duration(Date.now() - one.since)}, and holds up readers in ${place(held.filter(({ partition }) => one.partitions.includes(partition)))}. Its timeout is ${duration(one.timeout_ms)}.`);
  const unnamed = held.length > 0 && transactions.length === 0 && `An open transaction holds up readers in ${place(held)}. An administrator finds it with tidelog transaction list, or with --hanging.`;
  return [...named, unnamed].filter(Boolean).map((text) => h('p', { class: 'warn' }, text));
};

const TIERS = [['On disk from', 'local_start', count], ['On disk', 'local_bytes', bytes], ['In the bucket', 'archived_bytes', bytes]];
const tiersOf = (data) => (data.partitions.some((one) => one.tiers) ? TIERS : []);

const partitions = (page, name) => (data, tiers = tiersOf(data)) => [
  h('div', {}, chart(page, 'Records a second', [['written', data.history.records_per_second]], { unit: rate })),
  h('div', { class: 'bar' }, page.may('alter', 'topic') && addPartitions(page, data)),
  longTable(page, 'Partitions', [['Partition'], ['Leader'], ['In sync'], ['First offset', 'n wide'], ['End offset', 'n'], ['Size', 'n wide'],
    ...tiers.map(([title]) => [title, 'n wide'])], data.partitions, (one) => [
    h('a', { href: href(['topics', name], { partition: one.partition }) }, `Partition ${one.partition}`),
    one.leader === null ? h('span', { class: 'bad' }, 'none') : link(['brokers', one.leader], `Broker\xa0${one.leader}`),
    [one.isr.join(', '), one.isr.length < one.replicas.length && h('span', { class: 'warn' }, ` of ${one.replicas.join(', ')}`)],
    count(one.start), count(one.end), bytes(one.size_bytes),
    ...tiers.map(([, field, format]) => format(one.tiers?.[field] ?? null)),
  ]),
];

const groups = (page) => (data) => (data.groups.length
  ? longTable(page, 'Consumer groups', [['Group'], ['Lag in this topic', 'n'], ['Members', 'n'], ['State', 'wide']], data.groups,
    (one) => [link(['groups', one.name], one.name), lag(one.lag), count(one.members), quiet(one.state)])
  : h('p', { class: 'bar quiet' }, 'No group has committed an offset in this topic.'));

const configs = (page, name) => {
  const path = ['topics', name];
  const remove = (data) => {
    const delay = Number(data.configs.find((one) => one.name === 'delete.delay.ms')?.value);
    confirmDanger(`Delete ${name}?`, 'Delete the topic', async () => {
      const { id, restorable_until: until } = await call('DELETE', path);
      page.go(['topics'], `${name} was deleted. `, until && [`It can be restored until ${clock(until)}. `, button('Undo', () => restore(page, name, id), { class: 'link' })]);
    }, h('p', { class: 'warn' }, readers(data, (_, names) => names.join(', ')), data.queue_count > 0 && 'Its queues lose their messages, unless it is restored.'),
    h('p', {}, `Its producers and consumers will fail. ${delay > 0 ? `You can undo this for ${duration(delay)}.` : 'It may not be possible to undo this.'}`));
  };
  return (data) => [
    configTable(page, 'topic', name, data.configs),
    page.may('delete', 'topic') && h('div', { class: 'bar' }, dangerButton('Delete topic', () => remove(data))),
  ];
};

export const topic = (page, name, tab = '', offset) => {
  const list = queueList(page, name), queues = () => (data) => list.draw(data.listed);
  const other = new Map(Object.entries({ partitions, groups, queues, schemas, configs })).get(tab);
  const draw = offset ? single(page, name, tab, offset) : (other ?? records)(page, name);
  return {
    async load() {
      const [data, history] = await Promise.all([page.get(['topics', name]), tab === 'partitions' && page.get(['history', 'topics', name], span(page))]);
      return { ...data, history, listed: tab === 'queues' && await list.load(), schemas: tab === 'schemas' && await loadSchemas(page, name) };
    },
    draw: (data) => [
      h('h1', {}, name),
      h('p', { class: 'quiet full' }, facts(data)),
      h('p', { class: 'quiet full' }, readers(data, links)),
      h('div', { role: 'status' }, holdups(data)),
      h('nav', { class: 'tabs', 'aria-label': 'This topic' }, TABS.map(([path, text]) =>
        h('a', { href: href(['topics', name, ...(path ? [path] : [])]), 'aria-current': path === (other ? tab : '') && 'page' }, text))),
      draw(data),
    ],
  };
};
