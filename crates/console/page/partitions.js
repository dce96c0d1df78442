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
  const extra = h('div', {});
  /** @type {(failure: {lagging_groups?: unknown}) => never} */
  const offerForce = (failure) => {
    if (failure.lagging_groups) {
      const tick = h('input', { type: 'checkbox', name: 'force' });
      extra.replaceChildren(h('label', { class: 'tick' }, tick, 'Force it, although keys lose their order'));
    }
    throw failure;
  };
  /** @type {(fields: Fields) => Promise<void>} */
  const add = async ({ total, force }) => {
    const number = Number(total.value);
    const body = { partitions: number, force: force?.checked };
    await call('PATCH', ['topics', name], { body }).catch(offerForce);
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
    extra,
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
