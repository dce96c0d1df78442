// An operator finds a dead letter and redrives it, by keyboard alone.

import assert from 'node:assert/strict';
import { api, audit, finish, open, press, produce, sees, tidelog, type, until } from './kit.mjs';

const REASON = '<img src=x onerror=alert(1)> card declined';

tidelog('topic create orders -p 1');
const page = await open('#/queues');
await press(page, 'button', 'New queue');
await type(page, 'Name', 'payment');
await type(page, 'Topics, separated', 'orders');
await type(page, 'Dead-letter topic', 'payment-dead\n');
await sees(page, 'No worker waits or holds a record.');

const timestamp = Date.now() - 36e5;
produce(
  'orders',
  ['ada', 'bob', 'cy', 'di'].map((key) => ({ key, timestamp, value: `{"customer":"<b>${key}</b>"}` })),
);
const receive = async () =>
  (await api('queues/payment/receive', { body: { wait: '25s', lock: '1h', worker: 'till' } })).messages[0];
for (let rejected = 0; rejected < 3; rejected++) {
  const body = { receipts: [(await receive()).receipt], outcome: 'reject', reason: REASON };
  assert.equal((await api('queues/payment/ack', { body })).status, 200);
}
await until('three copies', async () => {
  const queue = await api('queues/payment');
  return queue.dead_letters === 3 && queue.dead === 0;
});

await press(page, 'link', 'Overview');
await sees(page, 'Queue payment has a backlog and no workers');
await press(page, 'link', 'Queue payment has 3 dead letters');
await press(page, 'button', 'orders:0:1');
await sees(page, REASON);
assert.match(await page.getByRole('region', { name: 'Value' }).innerText(), /"customer": "<b>bob<\/b>"/);
await press(page, 'checkbox', 'Choose orders:0:1');
await audit(page, 'dead-letters');
await press(page, 'button', 'Redrive 1 chosen');
await sees(page, '1 dead letter will be redriven.');
assert.equal((await api('queues/payment')).dead_letters, 3);
await audit(page, 'redrive');
await press(page, 'button', 'Redrive');
await sees(page, '1 dead letter redriven.');
assert.deepEqual([(await receive()).key, (await receive()).key].sort(), ['bob', 'di']);
await page.getByRole('button', { name: 'orders:0:1' }).waitFor({ state: 'detached' });
assert.equal(await page.getByRole('checkbox', { checked: true }).count(), 0);

await press(page, 'button', 'Discard all');
await sees(page, '2 dead letters will be discarded.');
await press(page, 'button', 'Discard');
await sees(page, 'This queue has no dead letters.');

await press(page, 'link', 'Activity');
await sees(page, 'Backlog');
await type(page, 'Find a message', '0:1\n');
await sees(page, 'Locked until');
await audit(page, 'queue');
await press(page, 'link', 'orders:0:1');
await sees(page, 'In queue payment it is acquired.');

await press(page, 'link', 'Queues');
await sees(page, 'payment-dead');
await audit(page, 'queues');
await press(page, 'link', 'payment');
await press(page, 'link', 'Configs');
await press(page, 'button', 'Change share.delay.ms');
await type(page, 'Value, or empty', '7s\n');
await sees(page, '7000');
await press(page, 'button', 'Purge queue');
await sees(page, 'It has 2 unfinished records.');
await press(page, 'button', 'Purge the queue');
await sees(page, '2 records purged.');

produce('orders', [
  { value: 'wanted', headers: { 'tidelog.message-id': 'order.1+' } },
  { value: 'similar', headers: { 'tidelog.message-id': 'order-11' } },
]);
await press(page, 'link', 'Activity');
await type(page, 'Find a message', 'order.1+\n');
await sees(page, 'wanted');
await page.getByLabel('Find a message').fill('');
await type(page, 'Find a message', 'order.2\n');
await sees(page, 'No record of the last hour has this tidelog.message-id.');
await press(page, 'link', 'Configs');
await press(page, 'button', 'Delete queue');
await press(page, 'button', 'Delete the queue');
await sees(page, 'payment was deleted.');
await finish();
