// The button that adds partitions to a topic, and its dialog.

/** @import { Fields, Page } from './states.js' */
/** @import { Config } from './configs.js' */

import { call } from './api.js';
import { button, field, h, quiet } from './dom.js';
import { dialog } from './table.js';
import { counted } from './text.js';

/** @typedef {{name: string, partitions: unknown[], configs: Config[]}} Topic */

/** @type {(page: Page, topic: Topic) => void} */
const ask = (page, { name, partitions }) => {
  /** @type {(fields: Fields) => Promise<void>} */
  const add = async ({ total }) => {
    const number = Number(total.value);
    await call('PATCH', ['topics', name], { body: { partitions: number } });
    page.say(`${name} now has ${counted(number, 'partition')}. Producers use them within a minute.`);
    page.refresh();
  };
  dialog(
    `Add partitions to ${name}`,
    'Add the partitions',
    add,
    h(
      'p',
      {},
      `It has ${counted(partitions.length, 'partition')}. Partitions cannot be removed, and records do not move.`,
    ),
    field('Partitions in all', { name: 'total', type: 'number', required: true, min: partitions.length + 1 }),
    h(
      'p',
      { class: 'warn' },
      'A key may then go to another partition, so its new records can be read before its old ones.',
    ),
  );
};

/** @type {(page: Page, topic: Topic) => unknown} */
export const addPartitions = (page, topic) => {
  const isCompacted = topic.configs.some(
    ({ name, value }) => name === 'cleanup.policy' && value.includes('compact'),
  );
  return [
    button('Add partitions', () => ask(page, topic), { disabled: isCompacted }),
    isCompacted && quiet('A compacted topic needs ', h('code', {}, 'tidelog topic add-partitions --force')),
  ];
};
