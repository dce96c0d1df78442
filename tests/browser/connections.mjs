// The connections of two AMQP consumers, for a user who gains one right after the other.

import assert from 'node:assert/strict';
import { audit, finish, open, press, sees, site, tidelog, type, until } from './kit.mjs';

const consumersOf = (user) => JSON.parse(tidelog(`connection list --of ${user} --protocol amqp -o json`));
const [[own], [other]] = ['ada', 'billing'].map(consumersOf);
const password = tidelog('user password ada').trim();

const page = await open('#/brokers');
await type(page, 'User', 'ada');
await type(page, 'Password', `${password}\n`);
const close = async ({ id, user }) => {
  await press(page, 'button', `Close connection ${id}`);
  await sees(page, `It belongs to ${user}`);
  await press(page, 'button', 'Close it');
  await until('its end', () => consumersOf(user).length === 0);
};

await press(page, 'link', 'Connections');
await sees(page, 'You see only your own connections');
await sees(page, '1 unacked, prefetch 7');
assert.equal(await page.getByText('billing').count(), 0);
await audit(page, 'own-connections');
await close(own);

tidelog('acl add ada describe cluster');
await page.reload();
await sees(page, '1 unacked, prefetch 9');
await sees(page, 'billing has 1');
assert.equal(await page.getByRole('button', { name: `Close connection ${other.id}` }).count(), 0);
await audit(page, 'connections');

tidelog('acl add ada alter cluster');
await page.goto(`http://${site.http[0]}/ui/#/connections?find=billing`);
await close(other);
await sees(page, 'No connection matches');
await finish();
