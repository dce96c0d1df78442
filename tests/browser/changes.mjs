// Publishing, configs, deletion and undo, and who must not change anything. Broker 2 is read-only,
// and broker 3 has no console.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, request as forward } from 'node:http';
import { api, audit, consume, finish, open, press, produce, sees, site, tabTo, tidelog, type } from './kit.mjs';

tidelog('topic create orders -p 1');
produce('orders', [{ key_base64: '/w==', value: 'a\r\nb', headers: [{ key: 'h', value: null }] }]);
const page = await open('#/topics/orders');
let offset = 0;
const publish = async (fill) => {
  await fill();
  await press(page, 'button', 'Publish one record');
  await sees(page, `Published as offset ${++offset} of`);
};
const fresh = () => press(page, 'button', 'Publish');
await publish(async () => {
  await press(page, 'button', /\d\d:\d\d:\d\d/);
  await press(page, 'button', 'Publish again');
});
await publish(fresh);
await publish(async () => {
  await fresh();
  await press(page, 'checkbox', 'Null instead of a value');
});
await publish(async () => {
  await fresh();
  await type(page, 'Key, or', ' ü ');
  await type(page, 'Value, sent', ' {"a": 1}\n');
  await type(page, 'Headers', 'type: Order: placed');
  await audit(page, 'publish');
});
const stored = () => consume('orders').map(({ topic, partition, offset, timestamp, ...rest }) => rest);
const original = { key_base64: '/w==', value: 'a\r\nb', headers: [{ key: 'h', value: null }] };
const expected = [original, original, { key: null, value: '', headers: [] }, { key: null, value: null, headers: [] },
  { key: ' ü ', value: ' {"a": 1}\n', headers: [{ key: 'type', value: 'Order: placed' }] }];
assert.deepEqual(stored(), expected);

// Publishing again changes only what was edited. The key `ada` belongs to another partition here.
tidelog('topic create dead -p 6');
const headers = [{ key: 'origin', value_base64: 'AAAAAAAAAMg=' }, { key: 'cause', value: null }, { key: 'ce:id', value: '1' }, { key: 'trace', value: 'x\n\tat: y' }];
const home = ((await api('topics/dead/records', { body: { key: 'ada' } })).partition + 1) % 6;
produce('dead', [{ partition: home, key: 'ada', value_base64: 'AAAAAAAAAMg=', headers: [...headers, { key: 'attempts', value: '3' }] }]);
const letter = await open(`#/topics/dead/${home}/0`);
await sees(letter, 'as a 64-bit number: 200');
await press(letter, 'button', 'Publish again');
await letter.getByLabel('Headers').fill((await letter.getByLabel('Headers').inputValue()).replace('\nattempts: 3', ''));
await press(letter, 'checkbox', 'Null instead of a value');
await press(letter, 'button', 'Publish one record');
await sees(letter, `Published as offset 1 of partition ${home}`);
const tombstone = await api(`topics/dead/records/${home}/1`);
assert.deepEqual([tombstone.key, tombstone.value, JSON.parse(tombstone.text).headers], ['ada', null, headers]);
await letter.close();
tidelog('topic delete dead --now --yes');

await press(page, 'link', 'Configs');
await press(page, 'button', 'Change retention.ms');
await type(page, 'Value, or empty', 'soon\n');
await sees(page, /retention.ms.*soon|soon.*retention.ms/i);
await type(page, 'Value, or empty', '2d\n');
await sees(page, 'kept for 2 days');
await audit(page, 'configs');
await press(page, 'button', 'Delete topic');
await press(page, 'button', 'Delete the topic');
await sees(page, 'orders was deleted.');
await sees(page, 'There are no topics yet.');
await press(page, 'button', 'Undo');
await sees(page, 'orders is back');
const { id } = await api('topics/orders', { method: 'DELETE' });
assert.match((await api('topics/orders/records', { body: '{}{}{}{}' })).error.message, /topic orders does not exist/);
assert.match((await api('topics/other/restore', { body: { id } })).error.message, /belongs to topic orders/);
await press(page, 'link', 'Topics');
await press(page, 'button', 'Restore orders');
await sees(page, 'orders is back');
assert.deepEqual(stored(), expected);

// A page of another port of this host can neither publish nor start a search.
const server = createServer((_, response) => response.end('<!doctype html>')).listen(0, '127.0.0.1');
await once(server, 'listening');
const foreign = await open(`http://127.0.0.1:${server.address().port}/`), statuses = [];
foreign.on('response', (response) => statuses.push(response.status()));
await foreign.evaluate(async (address) => {
  const body = '{"value":"forged"}';
  for (const request of [{ method: 'POST', body, mode: 'no-cors' }, { method: 'POST', body, headers: { 'content-type': 'application/json' } }, { method: 'DELETE' }, { mode: 'no-cors' }]) {
    await fetch(address, request).catch(() => {});
  }
}, `http://${site.http[0]}/api/v1/topics/orders/records`);
assert(statuses.every((status) => status === 403), String(statuses));
const record = { body: { value: 'forged' } }, status = async (path, options) => (await api(path, options)).status;
assert.equal(await status('topics/orders/records', { ...record, headers: { origin: 'http://127.0.0.1:1' } }), 403);
assert.equal(await status('topics/orders/records', { ...record, headers: { origin: 'null' } }), 403);
assert.equal(await status('topics/orders/records', { ...record, headers: { 'content-type': 'text/plain' } }), 415);
assert.equal(await status('topics/orders/records?filter=a', { headers: { 'sec-fetch-site': 'same-site' } }), 403);

for (const [method, path, body] of [
  ['POST', 'topics/orders/records', record.body], ['POST', 'topics', { name: 'new' }], ['PATCH', 'topics/orders', { partitions: 2 }],
  ['PATCH', 'moves', { bytes_per_second: 1 }], ['POST', 'moves/cancel'], ['PATCH', 'quotas/ada', { fetch_bytes_per_second: 1 }],
  ['DELETE', 'topics/orders'], ['DELETE', 'groups/offsets'], ['POST', 'topics/orders/restore'], ['POST', 'groups/g/offsets', { topic: 'orders', to: 'end' }],
]) assert.match((await api(path, { broker: 2, method, body })).error.message, /read-only/);
assert.equal(await status('groups/g/offsets', { broker: 2, body: { topic: 'orders', to: 'end', preview: true } }), 200);
const readOnly = await open(`http://${site.http[1]}/ui/#/topics/orders`);
await sees(readOnly, '{"a": 1}');
assert.equal(await readOnly.getByRole('button', { name: 'Publish' }).count(), 0);
assert.equal(await status('topics', { broker: 3 }), 404);
assert.deepEqual(stored(), expected);

// Mistakes get a status and a sentence.
for (const [path, options, code, text] of [
  ['topics/ordrs', {}, 404, 'did you mean orders?'],
  ['topics/ordrs/records', record, 404, 'did you mean orders?'],
  ['topics/orders/records?limt=1', {}, 400, 'did you mean limit?'],
  ['topics/orders/records?filter=(', {}, 400, 'unclosed group'],
  ['topics/orders/records?after=x', {}, 400, 'invalid cursor'],
  ['topics/orders/records?partition=9', {}, 404, 'no partition 9'],
  ['topics/orders/records/0/99', {}, 404, 'not been written'],
  ['topics/orders/records', { body: '{"value":"a"}{"valeu":"b"}' }, 400, 'record 2'],
  ['topics/orders/records', { body: { value: 'x'.repeat(2_000_000) } }, 413, 'bytes'],
  ['topics', { body: { name: 'orders' } }, 409, 'orders'],
  ['topics/orders/records', { body: '{"value":"a"}{"partition":9}' }, 404, 'no partition 9'],
  ['topics/orders/records', { body: ['paid'] }, 400, 'expected an object'],
  ['topics/ordrs/records/0/0/groups', {}, 404, 'did you mean orders?'],
  ['topics/orders/records/0/0?x=1', {}, 400, 'has no parameters'],
  ['topics', { body: ['list', 1, 1] }, 400, 'JSON object'],
  ['overview', { headers: { origin: 'http://127.0.0.1:1' } }, 403, 'listeners.http.allowed_hosts'],
  ['topics', { method: 'PUT' }, 405, 'does not support the method PUT'],
  ['groups/g/offsets', { body: { topic: 'orders', to: 0, preveiw: true } }, 400, 'preveiw'],
]) {
  const answer = await api(path, options);
  assert(answer.status === code && answer.error.message.includes(text), `${path}: ${answer.status} ${answer.text}`);
}
assert.deepEqual(stored(), expected);

// A script waits for a record, commits it, and continues after it.
const waiting = api(`topics/orders/records?wait=20s&after=${(await api('topics/orders/records')).after}`);
assert.equal((await api('topics/orders/records', { body: { value: 'awaited' } })).offset, 5);
const { records, after } = await waiting;
assert.deepEqual(records.map(({ value }) => value), ['awaited']);
assert.equal(await status('groups/mailer/offsets', { body: { topic: 'orders', after } }), 200);
produce('orders', [{ value: 'next' }]);
assert.deepEqual((await api('topics/orders/records?group=mailer')).records.map(({ value }) => value), ['next']);

// A cursor never moves back, and keeps the partitions that were not read.
tidelog('topic create pair -p 2');
produce('pair', [{ partition: 0 }, { partition: 1 }]);
const end = (await api('topics/pair/records')).after;
for (const query of ['until=-1h', 'partition=0']) assert.equal((await api(`topics/pair/records?after=${end}&${query}`)).after, end, query);
const beyond = (await api('topics/pair/records?from=100')).after;
produce('pair', [{ partition: 0 }]);
assert.deepEqual((await api(`topics/pair/records?after=${beyond}`)).records, []);

// A group's page names the partitions that its lag leaves out, and can reset them too.
await api('groups/half/offsets', { body: { topic: 'pair', after: (await api('topics/pair/records?partition=0')).after } });
await page.goto(`http://${site.http[0]}/ui/#/groups/half`);
await sees(page, 'This leaves out 1 partition of pair');
await (await tabTo(page.locator('select').first())).press('ArrowDown');
await (await tabTo(page.locator('select').last())).press('ArrowDown');
await press(page, 'button', 'Preview');
await press(page, 'button', /^Reset 2 partitions/);
await sees(page, 'The lag is 3 records');

// A reset that skips records needs a tick, and leaves those that came after its preview.
await (await tabTo(page.locator('select').first())).press('ArrowDown');
await press(page, 'button', 'Preview');
await sees(page, 'Reset 2 partitions: 3 records are skipped');
assert(await page.getByRole('button', { name: /^Reset 2 partitions/ }).isDisabled());
produce('pair', [{ partition: 0 }, { partition: 1 }]);
await page.getByLabel('Skip 3 unread records').check();
await press(page, 'button', /^Reset 2 partitions/);
await sees(page, 'The offsets of 2 partitions were reset.');
await sees(page, 'The lag is 2 records');

// Adding partitions names the group that lags, and then offers to force it.
await page.goto(`http://${site.http[0]}/ui/#/topics/pair/partitions`);
await press(page, 'button', 'Add partitions');
await type(page, 'Partitions in all', '3');
await press(page, 'button', 'Add the partitions');
await sees(page, 'half (2 records)');
await page.getByLabel('Force it').check();
await press(page, 'button', 'Add the partitions');
await sees(page, 'Partition 2');
await page.goto(`http://${site.http[0]}/ui/#/groups/half`);
await press(page, 'button', 'Delete group');
await press(page, 'button', 'Delete the group');
await sees(page, 'half was deleted.');
assert.equal(await status('groups/half'), 404);

// The page reads and publishes below a path of a reverse proxy.
const proxy = createServer((request, response) => {
  if (!request.url.startsWith('/ops/log/')) return response.writeHead(404).end();
  const { method, headers } = request, relay = (answer) => answer.pipe(response.writeHead(answer.statusCode, answer.headers));
  request.pipe(forward(`http://${site.http[0]}${request.url.slice('/ops/log'.length)}`, { method, headers }, relay).on('error', () => response.destroy()));
}).listen(0, '127.0.0.1');
await once(proxy, 'listening');
const proxied = await open(`http://127.0.0.1:${proxy.address().port}/ops/log/#/topics/orders`);
await sees(proxied, 'awaited');
await press(proxied, 'button', 'Publish');
await press(proxied, 'button', 'Publish one record');
await sees(proxied, 'Published as offset 7');
await finish();
