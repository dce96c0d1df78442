// Runs an order service on a throwaway cluster, and photographs the console's overview.
//
//   node picture.mjs PROGRAM PICTURE

import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { chromium } from 'playwright-core';

const [program, picture] = process.argv.slice(2);
// The console's chart gains a value every 30 s. These are the orders a second for each value.
const RATES = [14, 18, 26, 38, 44, 39, 30, 33, 42, 48];
const STEP_S = 30;
const CUSTOMERS = ['ada', 'bob', 'cleo', 'dan', 'eve', 'finn', 'gus'];
// With this address, no command reaches a cluster that the caller's variables name.
const env = { PATH: process.env.PATH, TIDELOG_BOOTSTRAP: '127.0.0.1:7171' };

/** @type {import('node:child_process').ChildProcess[]} */
const children = [];
process.on('exit', () => {
  // Clients would wait for the cluster, which needs an orderly stop to delete its data.
  const [cluster, ...clients] = children;
  for (const client of clients) client.kill('SIGKILL');
  cluster.kill();
});

/** @param {string} words */
const tidelog = (words) => execFileSync(program, words.split(' '), { env, stdio: 'pipe' });

/** @param {string} words */
const start = (words) => {
  const child = spawn(program, words.split(' '), { env, stdio: ['pipe', 'pipe', 'inherit'] });
  child.stdout.resume();
  child.on('exit', (code) => {
    throw new Error(`tidelog ${words} ended with ${code}`);
  });
  children.push(child);
  return child;
};

// The cluster prints its addresses once it serves. It ends if another one has its ports.
await once(start('dev --brokers 3').stdout, 'data');
tidelog('topic create orders --partitions 6');
tidelog('topic create shipments --partitions 3');
tidelog('queue create emails');
for (const group of ['inventory', 'payment', 'shipping']) {
  start(`consume orders --group ${group} --from beginning --client-id ${group}-1`);
}
start('queue work emails --workers 4 --exec true');
const [orders, shipments, emails] = ['produce orders', 'produce shipments', 'queue send emails'].map(
  (words) => start(`${words} --key-delimiter =`).stdin,
);

console.error(`taking orders for ${(RATES.length * STEP_S) / 60} minutes`);
let id = 1000;
/** @param {number} rate */
const secondOfOrders = async (rate) => {
  /** @type {(event: string, count: number) => string} */
  const lines = (event, count) =>
    Array.from({ length: count }, (_, at) => {
      const order = id + at;
      const value = { event, order, customer: CUSTOMERS[order % CUSTOMERS.length], total: 5 + (order % 90) };
      return `order-${order}=${JSON.stringify(value)}\n`;
    }).join('');
  orders.write(lines('OrderPlaced', rate));
  shipments.write(lines('ParcelSent', Math.round(rate * 0.6)));
  emails.write(lines('SendReceipt', Math.round(rate / 12)));
  id += rate;
  await sleep(1000);
};
for (const rate of RATES) {
  for (let second = 0; second < STEP_S; second++) await secondOfOrders(rate);
}

const photograph = async () => {
  const find = 'command -v chromium-headless-shell || command -v chromium';
  const browser = await chromium.launch({
    executablePath: process.env.CHROMIUM ?? execFileSync('sh', ['-c', find], { encoding: 'utf8' }).trim(),
    args: [
      '--disable-gpu',
      '--disable-quic',
      '--disable-background-networking',
      '--disable-component-update',
      '--disable-sync',
      '--font-render-hinting=none',
    ],
  });
  // At some scales, such as 1.5, Chromium draws a hairline beside the current tab.
  const page = await browser.newPage({ viewport: { width: 1120, height: 640 }, deviceScaleFactor: 1.6 });
  await page.goto('http://127.0.0.1:7173/ui/#/');
  await page.getByText('All is well.').waitFor();
  await page.getByRole('slider', { name: 'Traffic' }).waitFor();
  await page.screenshot({ path: picture });
  await browser.close();
  process.exit(0);
};

// The orders go on meanwhile, so that the page shows current rates.
photograph();
for (;;) await secondOfOrders(RATES[RATES.length - 1]);
