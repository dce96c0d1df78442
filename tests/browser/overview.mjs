// The order service with the page alone: a new cluster, a group that falls behind, a reset, and a
// broker that goes down.

import assert from 'node:assert/strict';
import { api, ask, audit, background, finish, open, press, produce, sees, site, tabTo, tidelog, type, until } from './kit.mjs';

const page = await open('#/');
await sees(page, 'The cluster is ready and has no topics.');
await audit(page, 'new');
await press(page, 'button', 'New topic');
await type(page, 'Name', 'orders');
await type(page, 'Partitions', '6\n');
await sees(page, 'No records yet.');

// Two services read. Shipping's one member then hangs, and inventory goes on.
produce('orders', Array.from({ length: 60 }, (_, number) => ({ partition: number % 6, value: 'old' })));
const member = (group) => background(`consume orders --group ${group} --from beginning --client-id ${group}-1`);
const [shipping] = [member('shipping'), member('inventory')];
await until('both to have read all', async () => (await api('topics/orders')).groups.filter((group) => group.lag === 0).length === 2);
await until('all commits', async () => (await api('groups/shipping')).partitions.every((one) => one.committed === 10));
shipping.kill('SIGSTOP');

await press(page, 'button', 'Publish');
await type(page, 'Key, or', 'order-1042');
await type(page, 'Value, sent', '{"event":"OrderPlaced"}');
await press(page, 'button', 'Publish one record');
await sees(page, 'Published as offset 10');
produce('orders', Array.from({ length: 2000 }, () => ({ value: 'later' })));
await page.goto(`http://${site.http[0]}/ui/#/groups/shipping`);
await sees(page, /The lag is 2,001 records.* 1 member reads 6 partitions. Furthest behind is shipping-1 at 127.0.0.1/);
await (await tabTo(page.getByLabel('To', { exact: true }).or(page.locator('select')))).press('ArrowDown');
await press(page, 'button', 'Preview');
await sees(page, 'Stop the member shipping-1 at 127.0.0.1 first.');
assert(await page.getByRole('button', { name: /^Reset 6 partitions/ }).isDisabled());
assert.equal((await api('groups/shipping/offsets', { body: { to: 'beginning' } })).status, 409);
shipping.kill('SIGKILL');

await until('inventory to have read all', async () => (await api('groups/inventory')).lag === 0);
await press(page, 'link', 'Topics');
await page.getByRole('heading', { name: 'Topics', level: 1, exact: true }).waitFor();
await audit(page, 'topics');
await press(page, 'link', 'orders');
// The list of topics has a field of the same name.
await page.getByRole('heading', { name: 'orders', level: 1, exact: true }).waitFor();
await type(page, 'Find', 'key:order-1042\n');
await sees(page, '1 found.');
await press(page, 'button', /\d\d:\d\d:\d\d/);
await sees(page, 'Not read yet by shipping. Read by inventory.');

// The lag's line rises, and the overview reports it.
const trickle = setInterval(() => api('topics/orders/records', { body: { value: 'trickle' } }), 250);
await press(page, 'link', 'Groups');
await press(page, 'link', 'shipping');
await sees(page, /and (grows by \d+ each second|has grown) since/, 150_000);
clearInterval(trickle);
const line = page.getByRole('slider'), keyboard = await tabTo(line);
const reading = async () => Number((await line.getAttribute('aria-valuetext')).split(' ').at(-1).replace(',', ''));
const newest = await reading();
assert.deepEqual(await page.locator('.scale span').allInnerTexts(), ['4,000', '2,000', '0']);
await keyboard.press('Home');
assert((await reading()) < newest);
await press(page, 'link', 'Overview');
await sees(page, 'The lag of shipping is growing');
await sees(page, 'All data is available. 1 thing to do.');

// A dead broker is reported with what to do, by the page and the command alike.
await ask('kill 2');
const killedAt = Date.now();
await sees(page, /Broker 2 is down since \d\d:\d\d/);
console.log(`the page reported the dead broker after ${Date.now() - killedAt} ms`);
await sees(page, 'All data is available, with fewer replicas.');
await sees(page, 'Restart the broker.');
assert.throws(() => tidelog('cluster health'), /broker 2 is down/);
await audit(page, 'overview');
await press(page, 'link', 'Brokers');
await page.getByRole('heading', { name: 'Brokers', level: 1, exact: true }).waitFor();
await sees(page, /down since/);
await audit(page, 'brokers');
await ask('start');

// The preview equals the command's, and the group then reads from the new offsets.
await press(page, 'link', 'Groups');
await sees(page, 'Lag in the last hour');
await audit(page, 'groups');
await press(page, 'link', 'shipping');
await sees(page, 'It has no members', 90_000);
await (await tabTo(page.locator('select'))).press('End');
await type(page, /^Records$/, '4\n');
await sees(page, 'Reset 6 partitions: 24 records are read again');
const rows = await page.getByRole('table', { name: 'Preview' }).locator('tbody tr').allInnerTexts();
const planned = JSON.parse(tidelog('group reset-offsets shipping --shift-by -4 -o json')).partitions;
assert.deepEqual(rows, planned.map((one) => [`orders ${one.partition}`, one.before, one.committed, one.lag.toLocaleString('en'), one.skipped].join('\t')));
await audit(page, 'group');
await press(page, 'button', /^Reset 6 partitions/);
await sees(page, 'The offsets of 6 partitions were reset.');
const read = tidelog('consume orders --group shipping --until-end').split('\n');
assert.equal(read.filter((value) => value === 'old').length, 24);
await press(page, 'link', 'Overview');
await sees(page, 'All is well.');
assert.equal(tidelog('cluster health').trim(), 'healthy');
await page.goto(`http://${site.http[0]}/ui/#/topics/orders/partitions`);
await sees(page, 'Partition 5');
await audit(page, 'partitions');

// The page outlives its own broker.
const watcher = await open('#/');
await sees(watcher, 'All is well.');
await ask('kill 1');
await watcher.getByRole('heading', { name: 'Broker 1 does not answer.' }).waitFor();
assert.equal(await watcher.getByText('All is well.').count(), 0);
await sees(page, /Broker 1 does not answer. Last answer: \d+ seconds? ago/);
await sees(page, 'Partition 5');
await ask('start');
await page.getByText('does not answer').waitFor({ state: 'detached' });
await finish();
