// Records: their order, links, hostile content, search and follow.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { api, audit, background, finish, open, press, produce, sees, site, tabTo, takeProblems, tidelog, type, until } from './kit.mjs';

const values = (page) => page.locator('td.v').allInnerTexts();
const begun = Date.now() - 600_000;
const order = (number) => `{"id":9007199254740993,"event":"OrderPlaced","number":${number},"total":19.90}`;
tidelog('topic create orders -p 6');
produce('orders', Array.from({ length: 120 }, (_, number) => ({
  partition: number % 6, timestamp: begun + 1000 * number, key: number === 7 ? 'ada' : `customer-${number}`, value: order(number), headers: { type: 'OrderPlaced' },
})));

// Six partitions that were written in turn show the newest first, all by keyboard.
const page = await open(`http://${site.http[0]}`);
await press(page, 'link', 'Topics');
await page.getByLabel('Find').waitFor();
await page.keyboard.press('/');
await page.keyboard.type('ordrs');
await sees(page, 'No topic has “ordrs” in its name. Did you mean orders?');
await press(page, 'link', 'orders');
await sees(page, '"number":119');
assert.deepEqual(await values(page), Array.from({ length: 50 }, (_, at) => order(119 - at)));
await press(page, 'button', 'Show 50 older');
await sees(page, '"number":20,');
assert.deepEqual(await values(page), Array.from({ length: 100 }, (_, at) => order(119 - at)));

// A search finds a key, and the copied link opens the same record in another browser.
await page.keyboard.press('/');
await page.keyboard.type('19.90 key: ada /"NUMBER":7,/i header.type:"orderplaced" event\n');
await sees(page, 'Searched all 120 records. 1 found.');
await press(page, 'button', /\d\d:\d\d:\d\d/);
await sees(page, '"id": 9007199254740993');
await audit(page, 'record');
await press(page, 'button', 'Copy link');
await sees(page, 'Copied.');
const other = await open(await page.evaluate(() => navigator.clipboard.readText()));
await sees(other, '"number": 7,');
await press(page, 'button', 'Copy command');
await until('the command', async () => (await page.evaluate(() => navigator.clipboard.readText())).startsWith('tidelog '));
assert.equal(tidelog((await page.evaluate(() => navigator.clipboard.readText())).split(' ').slice(1)).trim(), order(7));
await page.keyboard.press('Escape');
await page.locator('tr.open').waitFor({ state: 'detached' });
tidelog('topic trim orders --to 3 -p 1 --yes');
await other.reload();
await sees(other, 'Offset 1 was deleted; partition 1 begins at offset 3.');
await press(other, 'link', 'Open offset 3');
await sees(other, '"number": 19,');
await other.close();

// Following shows the newest fifty, and counts the others.
await type(page, 'Find', '\n');
await sees(page, '"number":119');
await audit(page, 'records');
await press(page, 'checkbox', 'Follow');
await sees(page, 'Following.');
produce('orders', [{ value: 'one more' }]);
await sees(page, 'one more');
await api('topics/orders/records', { body: Array.from({ length: 300 }, (_, number) => JSON.stringify({ partition: 0, value: `rush ${number}` })).join('\n') });
await sees(page, 'rush 299');
assert.equal((await values(page)).length, 50);
await press(page, 'checkbox', 'Follow');
await (await tabTo(page.getByLabel('From'))).press('ArrowDown');
await until('the oldest first', async () => (await values(page))[0] === order(0));

// A thousand hostile records are only text.
const HOSTILE = [
  '<img src=x onerror=alert(1)>', '<script>alert(2)</script>', '"><svg onload=alert(3)>', 'javascript:alert(4)', '\u001b[2J\u0007\u202Egnp.exe',
  '{"__proto__":{"a":1},"b":"</pre><iframe src=javascript:alert(5)>"}', '['.repeat(20_000) + ']'.repeat(20_000), '[1 2]', '\0\0\0\0\x07abc', '{{constructor}}${alert(6)}',
];
tidelog('topic create hostile -p 1');
produce('hostile', [
  ...Array.from({ length: 1000 }, (_, number) => HOSTILE[number % 10]).map((text) => ({ key: text.slice(0, 99), value: text, headers: [{ key: text.slice(0, 99), value: text.slice(0, 99) }] })),
  { value: '<b>'.repeat(300_000) }, { key: '<'.repeat(900_000) }, { value: '', headers: [{ key: 'h', value: '&'.repeat(900_000) }] },
  { value_base64: Buffer.alloc(900_000, 1).toString('base64') }, { key_base64: '/w==', value_base64: '/v8=' },
]);
await page.goto(`http://${site.http[0]}/ui/#/topics/hostile`);
await sees(page, 'bytes fe ff');
for (let at = 0; at < 15; at++) {
  await page.locator('tr.mono button').nth(at).click();
  await page.locator('tr.open pre').waitFor();
  if (at === 10) await sees(page, 'U+202E');
}
assert.equal(await page.locator('tr.open pre').innerText(), HOSTILE[0]);
await audit(page, 'hostile');
for (let rows = 100; rows <= 1000; rows += 50) {
  await page.getByText('Show 50 older').dispatchEvent('click');
  await page.locator('td.v').nth(rows - 1).waitFor({ state: 'attached' });
}
assert.equal(await page.locator('main :is(img, script, svg, iframe, b)').count(), 0);
assert.deepEqual(await page.locator('main a:not([href^="#/"])').count(), 0);
const group = '<img src=x onerror=alert(7)>/#?%2F';
assert.equal((await api(`groups/${encodeURIComponent(group)}/offsets`, { body: { topic: 'hostile', to: 'beginning' } })).status, 200);
await page.goto(`http://${site.http[0]}/ui/#/groups`);
await press(page, 'link', group);
await sees(page, 'The lag is 1,005 records');
assert.equal(await page.locator('h1').innerText(), group);
await page.goto(`http://${site.http[0]}/ui/#/topics/${encodeURIComponent(HOSTILE[0])}`);
await sees(page, HOSTILE[0]);
const raw = await api('topics/hostile/records/0/1/value');
assert.deepEqual([raw.text, raw.headers.get('content-type'), raw.headers.get('x-content-type-options')], [HOSTILE[1], 'application/octet-stream', 'nosniff']);
assert.deepEqual(takeProblems(), []);

// The content policy refuses what the page's own code might let through.
const refusals = await page.evaluate(async () => {
  const attempts = [() => (document.body.innerHTML = '<img src=x onerror=alert(8)>'), () => (document.createElement('script').textContent = 'alert(9)'), () => fetch('data:,a')];
  return Promise.all(attempts.map(async (attempt) => attempt()).map((attempt) => attempt.then(() => 'done', (error) => error.name)));
});
assert.deepEqual(refusals, ['TypeError', 'TypeError', 'TypeError']);
await page.close();
assert(takeProblems().every((problem) => !problem.includes('a dialog')));

// A search ends with Stop, and with its tab. The requests are held back, so that it cannot end by itself.
tidelog('topic create large -p 1');
produce('large', [{ value: 'the needle' }]);
tidelog('bench produce large --keep -n 9000 --seconds 300 --record-size 16384');
const fetched = async () => (await Promise.all(site.http.map(async (http) => (await (await fetch(`http://${http}/metrics`)).text()).match(/^tidelog_fetched_bytes_total (\d+)/m)[1]))).join();
const standsStill = () => until('the brokers to be left alone', async () => {
  const before = await fetched();
  await new Promise((done) => setTimeout(done, 1500));
  return before === (await fetched());
});
const searching = await open('#/topics/large');
let requests = 0, gate;
await searching.route(/filter=/, async (route) => {
  if (++requests === 2) await new Promise((release) => (gate = release));
  await route.continue().catch(() => {});
});
await type(searching, 'Find', 'needle\n');
await sees(searching, /of about 9,001 records, back to .* 0 found/);
await audit(searching, 'search');
await press(searching, 'button', 'Stop');
await until('the second request', () => gate);
gate();
await sees(searching, 'Continue');
await standsStill();
assert.equal(requests, 2);
const link = searching.url();
await press(searching, 'button', 'Continue');
await searching.close();
await standsStill();
const resumed = await open(link);
await sees(resumed, 'the needle', 240_000);

// A laptop serves the same page.
const laptop = background('console --port 0', ['ignore', 'pipe', 'ignore']);
const [address] = await once(createInterface({ input: laptop.stdout }), 'line');
await sees(await open(`${address}#/topics/orders/0/0`), '"number": 0,');
for (const path of ['/ui/', '/api/v1/topics/orders', '/0/api/v1/topics/orders']) {
  assert.equal((await fetch(new URL(path, address))).status, 403, 'other users lack the key');
}
await finish();
