// The table of a topic's or a queue's configs, with their units and meanings.

/** @import { Fields, Page } from './states.js' */

import { call } from './api.js';
import { button, field, h, quiet } from './dom.js';
import { dialog, table } from './table.js';
import { exactSize, exactTime } from './units.js';

/** @typedef {{name: string, value: string, default: boolean}} Config */

const MEANINGS = new Map([
  ['cleanup.policy', 'With delete, old records go. With compact, the newest record of each key stays.'],
  ['compression.type', 'Has no effect: batches are stored as producers compress them.'],
  ['delete.delay.ms', 'Time for which the topic can be restored after it is deleted.'],
  ['delete.retention.ms', 'Time for which compaction keeps a record whose value is null.'],
  ['key.schema.validation', 'Like value.schema.validation, for keys.'],
  ['max.compaction.lag.ms', 'Time after which a record is due for compaction, whatever the ratio.'],
  ['max.message.bytes', 'Size of the largest batch that a producer may send.'],
  ['message.id.window.ms', 'Time in which a repeated message id is left out. 0 is off.'],
  ['message.timestamp.type', 'Records keep the time that their producer gave them.'],
  ['min.cleanable.dirty.ratio', 'Share of a log that must be new before it is compacted again.'],
  ['min.compaction.lag.ms', 'Time for which compaction leaves a new record alone.'],
  ['min.insync.replicas', 'Replicas that must be in sync for a write to be acknowledged.'],
  ['retention.bytes', 'Size of one partition beyond which the policy delete removes its oldest records.'],
  ['retention.ms', 'Age at which the policy delete removes a record.'],
  ['unclean.leader.election.enable', 'If true, a replica that lacks records may lead, and these are lost.'],
  ['value.schema.validation', 'With id, record or json, values must suit the schema of the topic.'],

  ['errors.deadletterqueue.copy.record.enable', 'If false, a dead letter only points to its original.'],
  ['errors.deadletterqueue.topic.name', 'Topic for dead records. Without one, they stay in the queue.'],
  ['share.auto.offset.reset', 'Position at which the queue begins to read its topics.'],
  ['share.delay.ms', "Time from a record's timestamp until its first delivery."],
  ['share.delivery.count.limit', 'Deliveries after which a record is dead. -1 is no limit.'],
  ['share.fair', 'With key or header:NAME, the tenant with the fewest acquired records goes first.'],
  ['share.filter.headers', 'Headers that a record needs for this queue, such as type=paid.'],
  ['share.filter.subjects', 'Patterns of the subjects that this queue delivers.'],
  ['share.isolation.level', 'Always read_committed: a queue delivers only committed records.'],
  ['share.message.ttl.ms', "Time from a record's timestamp until it is dead, unless it is acquired."],
  ['share.order', 'With key, a record waits for the older records of its key.'],
  ['share.partition.max.record.locks', 'Records of one partition that workers may hold at once.'],
  ['share.priority.max', 'Highest priority. Higher ones count as this one, and 0 is off.'],
  ['share.record.lock.duration.ms', 'Time for which a worker holds a record, unless it asks for another.'],
  ['share.retention.hold', "If true, the topics' retention.ms waits for unfinished records."],
  ['share.retry.backoff.max.ms', 'Longest pause before a released record is delivered again.'],
  ['share.retry.backoff.ms', "Pause after a record's first release. It doubles with each delivery."],
]);

const UNITS = [
  { ending: '.ms', exact: exactTime, hint: 'A time such as 30s, 12h or 7d. A plain number is milliseconds.' },
  { ending: '.bytes', exact: exactSize, hint: 'A size such as 512KiB or 4GiB. A plain number is bytes.' },
];

/** @param {Config} config */
const unitOf = ({ name }) => UNITS.find(({ ending }) => name.endsWith(ending));

/**
 * Returns a time or a size with its unit, or nothing for any other value.
 * @type {(config: Config) => {shown: string, typed: string} | undefined}
 */
const amountOf = (config) => {
  const unit = unitOf(config);
  const number = Number(config.value);
  if (!unit || !/^-?\d+$/.test(config.value) || number === 0) return undefined;
  const isUnlimited = number < 0 || !Number.isSafeInteger(number);
  return isUnlimited ? { shown: 'no limit', typed: config.value } : unit.exact(number);
};

/** @type {(config: Config) => unknown} */
const value = (config) => {
  if (!config.value) return quiet('none');
  const amount = amountOf(config);
  const stored = h('div', { class: amount ? 'mono stored quiet' : 'mono stored' }, config.value);
  return [amount && h('div', {}, amount.shown), stored];
};

/** @type {(page: Page, path: string[], config: Config) => void} */
const change = (page, path, config) => {
  /** @type {(fields: Fields) => Promise<void>} */
  const save = async (fields) => {
    await call('PATCH', path, { body: { configs: { [config.name]: fields.value.value.trim() || null } } });
    page.refresh();
  };
  dialog(
    `Change ${config.name}`,
    'Save',
    save,
    h('p', {}, MEANINGS.get(config.name)),
    field('Value, or empty for the default', {
      name: 'value',
      value: amountOf(config)?.typed ?? config.value,
    }),
    h('p', { class: 'quiet' }, unitOf(config)?.hint),
    /^(retention|cleanup)/.test(config.name) &&
      h('p', { class: 'warn' }, 'A change can delete records for good.'),
  );
};

/** @type {(page: Page, kind: 'topic' | 'queue', name: string, configs: Config[]) => Node} */
export const configTable = (page, kind, name, configs) => {
  const resource = kind === 'topic' ? 'topic' : 'group';
  if (!configs.length) {
    // Pasted into a shell, an unusual name could run a command or widen the rule.
    const shown = /^[\w.@/:-]+$/.test(name) ? name : 'NAME';
    const grant = h('code', {}, `tidelog acl add USER describe-configs ${resource}:${shown}`);
    return h('p', { class: 'bar' }, 'You may not see the configs. An administrator can allow it: ', grant);
  }
  const columns = [['Config'], ['Value'], ['Source', 'wide']];
  if (page.may('alter-configs', resource)) columns.push(['Action', 'n']);
  /** @type {(config: Config) => unknown[]} */
  const row = (config) => [
    [
      config.name.split(/(?<=\.)/).map((word) => [word, h('wbr', {})]),
      h('div', { class: 'meaning' }, MEANINGS.get(config.name)),
    ],
    value(config),
    config.default ? quiet('default') : `stored with the ${kind}`,
    button('Change', () => change(page, [`${kind}s`, name], config), {
      class: 'link',
      'aria-label': `Change ${config.name}`,
    }),
  ];
  return table(
    'Configs',
    columns,
    configs.map((config) => row(config).slice(0, columns.length)),
  );
};
