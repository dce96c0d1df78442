// The form that publishes one record, exactly as it is typed.

import { call } from './api.js';
import { field, h, link } from './dom.js';
import { dialog } from './table.js';

const describe = (text) => {
  if (!text) return 'An empty value, which is not null.';
  try {
    JSON.parse(text);
    return 'Valid JSON.';
  } catch (error) {
    return /^\s*[{[]/.test(text) ? `Not valid JSON: ${error.message}` : 'Text.';
  }
};

const parseHeaders = (text) => text.split('\n').filter((line) => line.trim()).map((line) => {
  const [, key, value] = line.match(/^([^:]+): ?(.*)$/) ?? [];
  if (key === undefined) throw { message: `the header “${line}” needs a name, a colon and a value` };
  return { key, value };
});

// A field of `original` that is not edited is sent as it was stored, even if it is no text.
export const publish = (page, topic, original = {}) => {
  const hint = h('p', { class: 'quiet', role: 'status' }), before = {};
  const submit = async (fields) => {
    const isKept = (name) => 'offset' in original && fields[name].value === before[name];
    const kept = (name) => ({ [name]: original[name], [`${name}_base64`]: original[`${name}_base64`] });
    const body = {
      ...(isKept('key') ? kept('key') : { key: fields.key.value || null }),
      ...(fields.isNull.checked ? { value: null } : isKept('value') && original.value !== null ? kept('value') : { value: fields.value.value }),
      headers: isKept('headers') ? original.headers : parseHeaders(fields.headers.value),
      partition: fields.partition.value ? Number(fields.partition.value) : undefined,
    };
    const { partition, offset } = await call('POST', ['topics', topic, 'records'], { body });
    page.say('Published as ', link(['topics', topic, partition, offset], `offset ${offset} of partition ${partition}`), '.');
    page.onPublished?.();
    page.refresh();
  };
  const update = () => {
    fields.value.disabled = fields.isNull.checked;
    const isBinary = original.value_base64 && !fields.value.value;
    hint.textContent = fields.isNull.checked ? 'Null deletes the key in a compacted topic.' : isBinary ? 'The stored bytes, unless you type a value.' : describe(fields.value.value);
  };
  const fields = dialog(`Publish to ${topic}`, 'Publish one record', submit,
    field('Key, or empty for none', { name: 'key' }),
    field('Value, sent as it stands here', { name: 'value', oninput: update }, 'textarea'),
    hint,
    h('label', { class: 'tick' }, h('input', { type: 'checkbox', name: 'isNull', checked: original.value === null, onchange: update }), 'Null instead of a value'),
    field('Headers, name: value on each line', { name: 'headers', class: 'short' }, 'textarea'),
    field('Partition, or empty to choose by the key', { name: 'partition', type: 'number', min: 0 })).querySelector('form').elements;
  const texts = { key: original.key, value: original.value, headers: original.headers?.map(({ key, value }) => `${key}: ${value ?? ''}`).join('\n') };
  for (const name in texts) {
    fields[name].value = texts[name] ?? '';
    before[name] = fields[name].value;
  }
  update();
};
