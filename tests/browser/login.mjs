// Logins at a secure cluster.

import assert from 'node:assert/strict';
import { api, audit, finish, open, press, produce, sees, site, tidelog, type } from './kit.mjs';

for (const topic of ['orders', 'payroll']) {
  tidelog(`topic create ${topic} -p 3`);
  produce(topic, [{ value: `a record of ${topic}` }]);
  tidelog(`group reset-offsets ${topic}-readers --topic ${topic} --to-earliest --execute`);
}
const password = tidelog('user create ada').trim();
tidelog('acl add ada describe topic:orders group:orders-readers');
const statuses = (authorization) => Promise.all([1, 2, 3].map(async (broker) => (await api('topics', { broker, headers: { authorization } })).status));
const basic = (secret) => 'Basic ' + btoa(`ada:${secret}`);

const stranger = await api('overview');
assert.deepEqual([stranger.status, stranger.headers.get('www-authenticate')], [401, 'Bearer']);
const page = await open('#/topics/orders');
await type(page, 'User', 'ada');
await type(page, 'Password', 'not the password\n');
await sees(page, 'Wrong user name or password.');
await audit(page, 'login');
await type(page, 'Password', `${password}\n`);

// The page names the command that gives a missing right, and that command works.
await sees(page, 'tidelog acl add ada read topic:orders');
tidelog('acl add ada read topic:orders');
await press(page, 'button', 'Try again');
await sees(page, 'a record of orders');
const token = await page.evaluate(() => localStorage.getItem('tidelog-token')), headers = { authorization: `Bearer ${token}` };
for (const path of ['overview', 'topics', 'groups', 'brokers', 'topics/orders', 'topics?find=payrol', 'history/cluster']) {
  const answer = await api(path, { headers });
  assert(answer.status === 200 && !answer.text.includes('payroll') && !/"disk_free_bytes":\d/.test(answer.text), `${path}: ${answer.text}`);
}
for (const path of ['topics/payroll', 'topics/payroll/records', 'history/topics/payroll', 'groups/payroll-readers', 'history/groups/payroll-readers']) {
  assert.equal((await api(path, { headers })).status, 403, path);
}
assert.match((await api('topics/orders/records', { headers, body: { value: 'x' } })).error.message, /tidelog acl add ada/);
assert.equal((await api('login', { method: 'POST', headers })).status, 400, 'a token must not prolong itself');

// After logging out, no broker takes the token.
assert.deepEqual(await statuses(headers.authorization), [200, 200, 200]);
await press(page, 'button', 'Log out');
await page.getByRole('heading', { name: 'Log in' }).waitFor();
assert.deepEqual(await statuses(headers.authorization), [401, 401, 401]);

// A login ends with its password.
assert.deepEqual(await statuses(basic(password)), [200, 200, 200]);
const second = (await api('login', { method: 'POST', headers: { authorization: basic(password) } })).token;
const changed = tidelog('user password ada').trim();
assert.deepEqual(await statuses(`Bearer ${second}`), [401, 401, 401]);

// The seventeenth login ends the first.
const tokens = [];
while (tokens.length < 17) tokens.push((await api('login', { method: 'POST', headers: { authorization: basic(changed) } })).token);
assert.deepEqual(await statuses(`Bearer ${tokens[0]}`), [401, 401, 401]);
assert.deepEqual(await statuses(`Bearer ${tokens[1]}`), [200, 200, 200]);

// Brokers would see the console's address, so a rule that names an address must not be judged there.
tidelog('acl add ada read topic:payroll --host 127.0.0.1');
assert.match((await api('topics/payroll/records', { headers: { authorization: basic(changed) } })).error.message, /cannot enforce the host restriction/);

// A browser with a certificate needs no form, and its login ends with the certificate.
const origin = `https://localhost:${site.http[0].split(':')[1]}`, folder = `${site.certs}/admin`;
const certified = await open(`${origin}/ui/#/topics/payroll`, {
  ignoreHTTPSErrors: true, clientCertificates: [{ origin, certPath: `${folder}/tls.crt`, keyPath: `${folder}/tls.key` }],
});
await sees(certified, 'a record of payroll');
const third = `Bearer ${await certified.evaluate(() => localStorage.getItem('tidelog-token'))}`;
await certified.close();
assert.deepEqual(await statuses(third), [200, 200, 200]);
tidelog(['cert', site.certs, '--user', 'admin']);
tidelog(['cert', '--revoke', `${folder}/previous.crt`]);
assert.deepEqual(await statuses(third), [401, 401, 401]);
await finish();
