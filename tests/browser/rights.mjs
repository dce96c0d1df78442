// Users, rules and quotas at a secure broker, and the buttons that each right brings.

import assert from 'node:assert/strict';
import { api, audit, finish, open, press, sees, site, tidelog, type } from './kit.mjs';

const NOTE = '<img src=x onerror=alert(1)> export';

tidelog('topic create orders -p 1');
tidelog('topic create prices -p 1 --config cleanup.policy=compact');
tidelog('group reset-offsets mailer --topic orders --to-earliest --execute');
tidelog('queue create payment --topic orders');
const password = tidelog('user create ada').trim();
tidelog('user create billing --no-password');
const token = tidelog(['token', 'create', 'billing', '--note', NOTE]).trim();
tidelog('acl add ada describe,describe-configs topic:orders group:mailer group:payment');
tidelog('acl add billing write topic:salaries --deny --host 10.0.0.0/8');
tidelog(['acl', 'add', '*', 'read', 'group:<b>shared</b>']);
tidelog('quota set * --fetch 5MiB');

const page = await open('#/users');
await type(page, 'User', 'ada');
await type(page, 'Password', `${password}\n`);
const visit = (path) => page.goto(`http://${site.http[0]}/ui/#/${path}`);
const buttons = (name) => page.getByRole('button', { name }).count();

await sees(page, 'tidelog acl add USER describe cluster');
await press(page, 'link', 'Quotas');
await sees(page, 'tidelog acl add USER describe-configs cluster');
await visit('brokers/1');
await sees(page, 'You may not see its rack');
assert.deepEqual(JSON.parse(tidelog('acl refused -o json')), []);

tidelog(['queue', 'create', 'a;b', '--topic', 'prices']);
tidelog('acl add ada describe group:a;b');
await visit('queues/a%3Bb/configs');
await sees(page, 'tidelog acl add USER describe-configs group:NAME');
tidelog(['queue', 'delete', 'a;b']);
tidelog('acl remove ada describe group:a;b');

// A button appears with its right, and only the ones that destroy look so.
for (const [path, text, name, right, isDanger] of [
  ['groups/mailer', 'Reset offsets', 'Delete group', 'delete group:mailer', true],
  ['topics/orders/configs', '7 days', 'Delete topic', 'delete topic:orders', true],
  ['topics/orders/configs', '7 days', 'Change retention.ms', 'alter-configs topic:orders', false],
  ['topics/orders/partitions', 'Partition 0', 'Add partitions', 'alter topic:orders', false],
  ['queues/payment/configs', '30 seconds', 'Purge queue', 'delete group:payment', true],
]) {
  await visit(path);
  await sees(page, text);
  assert.equal(await buttons(name), 0, name);
  tidelog(`acl add ada ${right}`);
  const look = await page.getByRole('button', { name, exact: true }).getAttribute('class');
  assert.equal(/danger/.test(look), isDanger, name);
  assert.equal(await page.locator('.meaning:empty').count(), 0, `a config of ${path} has no meaning`);
}
await audit(page, 'queue-configs');

// Ada sees only her own queues and subjects, and a queue's messages only with the right to read.
tidelog('queue create hidden --topic orders --from latest --subject order.#');
const subjects = ['orders-key', 'salaries-key'].map((subject) => ({
  subject,
  version: 1,
  id: 1,
  schema: '"int"',
}));
tidelog('produce orders', 'a secret\n');
tidelog('schema import', JSON.stringify(subjects));
tidelog('queue receive payment --wait 25s --lock 1h');
for (const [path, text] of [
  ['queues', 'Accepted/s'],
  ['schemas', 'orders-key'],
  ['topics/orders/queues', 'Read by the queue payment.'],
  ['queues/payment/messages', 'tidelog acl add USER read topic:orders'],
  ['queues/payment', 'Polls and streams'],
]) {
  await visit(path);
  await sees(page, text);
  assert.doesNotMatch(
    await page.locator('main').innerText(),
    /hidden|salaries|secret|Send a|Free locks/,
    path,
  );
}
tidelog('acl add ada read,write topic:orders');
tidelog('acl add ada read group:payment');
await page.reload();
await sees(page, 'Send a message');
await sees(page, 'Free locks');
await press(page, 'link', 'Messages');
await sees(page, 'a secret');
await visit('queues/hidden/messages');
await sees(page, 'You lack a right for this.');
tidelog('acl add ada describe,describe-configs group:hidden');
await page.reload();
await sees(page, 'only subjects order.#');

// A config is offered and taken with its unit.
const stored = () => tidelog('topic describe orders -o json').match(/"delete.delay.ms"[^}]*/)[0];
await visit('topics/orders/configs');
await press(page, 'button', 'Change delete.delay.ms');
assert.equal(await page.getByLabel('Value, or empty').inputValue(), '1h');
await audit(page, 'change-config');
await type(page, 'Value, or empty', '90m\n');
await sees(page, '90 minutes');
assert.match(stored(), /5400000/);

await press(page, 'link', 'Partitions');
await press(page, 'button', 'Add partitions');
await type(page, 'Partitions in all', '3');
await audit(page, 'add-partitions');
await press(page, 'button', 'Add the partitions');
await sees(page, 'mailer (1 record)');
await page.getByLabel('Force it').check();
await audit(page, 'force-partitions');
await press(page, 'button', 'Add the partitions');
await sees(page, 'Partition 2');
tidelog('acl add ada alter,describe-configs topic:prices');
await visit('topics/prices/partitions');
await sees(page, 'A compacted topic needs');
assert(await page.getByRole('button', { name: 'Add partitions' }).isDisabled());

tidelog('acl add ada describe,describe-configs cluster');
await press(page, 'link', 'Users');
await sees(page, 'billing');
await audit(page, 'users');
await press(page, 'link', 'Rules');
await sees(page, 'group:<b>shared</b>');
await audit(page, 'rules');
await type(page, 'Find', 'salar');
await page.getByText('topic:orders').first().waitFor({ state: 'detached' });
await press(page, 'link', 'billing');
await sees(page, NOTE);
await sees(page, 'from 10.0.0.0/8');
await sees(page, 'every user');
await sees(page, '5 MiB/s at each broker, by default');
assert.equal(await buttons('Change the quota'), 0);
const headers = {
  authorization: `Bearer ${await page.evaluate(() => localStorage.getItem('tidelog-token'))}`,
};
assert(!(await api('users/billing', { headers })).text.includes(token));

tidelog('acl add ada alter-configs cluster');
await press(page, 'button', 'Change the quota');
await type(page, 'Produce', '10MiB\n');
await sees(page, '10 MiB/s at each broker');
await audit(page, 'user');
await visit('quotas');
await press(page, 'button', 'New quota');
await type(page, 'User, or', 'billing');
await type(page, 'Stored', '1GiB');
await type(page, 'Fetch', '2MiB\n');
await sees(page, '2 MiB/s');
await audit(page, 'quotas');
await press(page, 'button', 'Change the default quota');
await type(page, 'Fetch', '\n');
await page.getByText('default for each user').waitFor({ state: 'detached' });
assert.deepEqual(JSON.parse(tidelog('quota list -o json')), [
  {
    user: 'billing',
    produce_bytes_per_second: 10 << 20,
    fetch_bytes_per_second: 2 << 20,
    stored_bytes: 1 << 30,
  },
]);
await finish();
