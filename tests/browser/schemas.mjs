// Records that name a schema are shown, found and published as JSON.

import assert from 'node:assert/strict';
import { audit, consume, finish, open, press, sees, tidelog, type } from './kit.mjs';

tidelog('topic create orders -p 1');
const page = await open('#/topics/orders/schemas');
await sees(page, 'This topic has no schema');

const fields = [
  { name: 'id', type: 'long' },
  { name: 'customer', type: 'string' },
];
const schema = JSON.stringify({ type: 'record', name: 'Order', fields });
tidelog('schema import', JSON.stringify([{ subject: 'orders-value', version: 1, id: 5, schema }]));
await sees(page, '"customer"');
await audit(page, 'schemas');

// This number has more digits than JavaScript's.
const large = '9007199254740993';
tidelog('produce orders', `{"id":1,"customer":"bob"}\n{"id":${large},"customer":"ada"}\n`);
await press(page, 'link', 'Records');
await type(page, 'Find', `:${large}`);
await page.keyboard.press('Enter');
await sees(page, '1 found');
await sees(page, `{"id":${large},"customer":"ada"}`);
await press(page, 'button', /\d\d:\d\d:\d\d/);
await sees(page, `"id": ${large}`);

await press(page, 'button', 'Publish again');
await sees(page, 'Encode by orders-value');
await type(page, 'Value, sent', '{"id":"x"}');
await press(page, 'button', 'Publish one record');
await sees(page, 'does not match orders-value version 1');
await audit(page, 'publish-json');
await type(page, 'Value, sent', `{"customer":"ada","id":${large}}`);
await press(page, 'button', 'Publish one record');
await sees(page, 'Published as offset 2');
const [, original, copy] = consume('orders');
assert.equal(copy.value_base64, original.value_base64);
assert.equal(copy.value_schema_id, 5);
await finish();
