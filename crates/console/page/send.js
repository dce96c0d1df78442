// The form that sends one message to a queue.

/** @import { Fields, Page, Queue } from './states.js' */

import { call } from './api.js';
import { field, h, href } from './dom.js';
import { encoding, parseHeaders } from './publish.js';
import { place } from './states.js';
import { dialog } from './table.js';

const MAX_DELAY_SECONDS = 14 * 24 * 3600;

/** @type {(page: Page, queue: Queue) => void} */
export const send = (page, { name, topics: [topic], has_own_topic: hasOwnTopic }) => {
  const { choice, typed } = encoding(page, topic);
  /** @type {(fields: Fields) => Promise<void>} */
  const submit = async (fields) => {
    const headers = parseHeaders(fields.headers.value);
    const seconds = Number(fields.delay.value);
    const body = {
      ...typed('key', fields.key.value || null),
      ...typed('value', fields.value.value),
      headers,
      ...(seconds && { delay: `${seconds}s` }),
    };
    const receipt = await call('POST', ['queues', name, 'messages'], { body });
    const find = place({ ...receipt, topic });
    page.say(
      receipt.duplicate ? 'Not sent, because its message id is already stored as ' : 'Sent as ',
      h('a', { href: href(['queues', name], { find }), class: 'place' }, find),
      '.',
    );
    page.refresh();
  };
  dialog(
    `Send to ${name}`,
    'Send the message',
    submit,
    !hasOwnTopic && h('p', { class: 'quiet' }, `Every other reader of the topic ${topic} sees it too.`),
    field('Value, sent as it stands here', { name: 'value' }, 'textarea'),
    choice,
    field('Key, or empty for none', { name: 'key' }),
    field('Headers, name: value on each line', { name: 'headers', class: 'short' }, 'textarea'),
    field('Delay in seconds, or empty for none', {
      name: 'delay',
      type: 'number',
      min: 0,
      max: MAX_DELAY_SECONDS,
    }),
  );
};
