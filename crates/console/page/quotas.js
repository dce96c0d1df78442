// How fast may each user produce and fetch, and how much may it store?

/** @import { Fields, Page } from './states.js' */

import { call } from './api.js';
import { button, field, h, quiet } from './dom.js';
import { lacking } from './rights.js';
import { dialog, listing, table } from './table.js';
import { exactSize } from './units.js';
import { EVERY_USER, frame } from './users.js';

/**
 * @typedef {{
 *   user: string, produce_bytes_per_second: number | null, fetch_bytes_per_second: number | null,
 *   stored_bytes: number | null,
 * }} Quota
 */

/** @type {(rate: number) => string} */
export const rateText = (rate) => `${exactSize(rate).shown}/s`;

/** @type {(user: string) => string} */
const title = (user) => (user === EVERY_USER ? 'the default quota' : `the quota of ${user}`);

/**
 * Opens the dialog for the quota of `user`, or for a user whom it asks for.
 * @type {(page: Page, user?: string, quota?: Quota | null) => void}
 */
export const changeQuota = (page, user, quota) => {
  /** @type {(fields: Fields) => Promise<void>} */
  const save = async ({ who, produce, fetch, stored }) => {
    const name = user ?? who.value.trim();
    // The dialog for a new quota does not show the rates that a user has, so it removes none.
    const empty = user ? null : undefined;
    const body = {
      produce_bytes_per_second: produce.value.trim() || empty,
      fetch_bytes_per_second: fetch.value.trim() || empty,
      stored_bytes: stored.value.trim() || empty,
    };
    const receipt = await call('PATCH', ['quotas', name], { body });
    page.say(
      `You changed ${title(name)}.`,
      receipt.unknown_users.length ? ` There is no user ${name} yet.` : '',
      receipt.lagging_brokers.length
        ? ` Broker ${receipt.lagging_brokers.join(' and ')} will apply it later.`
        : '',
    );
    page.refresh();
  };
  /** @type {(rate?: number | null) => string} */
  const typed = (rate) => (rate ? exactSize(rate).typed : '');
  dialog(
    user ? `Change ${title(user)}` : 'New quota',
    'Save',
    save,
    h(
      'p',
      {},
      'Each rate is a size per second at each broker, such as 10MiB. Without a rate of its own, a user has the default.',
    ),
    !user && field('User, or * for the default', { name: 'who', required: true }),
    field('Produce, or empty', { name: 'produce', value: typed(quota?.produce_bytes_per_second) }),
    field('Fetch, or empty', { name: 'fetch', value: typed(quota?.fetch_bytes_per_second) }),
    field('Stored in its own topics, or empty', { name: 'stored', value: typed(quota?.stored_bytes) }),
  );
};

/** @type {(page: Page, quotas: Quota[]) => Node} */
const quotaTable = (page, all) => {
  const columns = [['User'], ['Produce', 'n'], ['Fetch', 'n'], ['Stored', 'n wide']];
  if (page.may('alter-configs', 'cluster')) columns.push(['Action', 'n']);
  /** @type {(quota: Quota) => unknown[]} */
  const row = (one) => [
    one.user === EVERY_USER ? 'default for each user' : one.user,
    ...[one.produce_bytes_per_second, one.fetch_bytes_per_second].map((rate) =>
      rate ? rateText(rate) : quiet(one.user === EVERY_USER ? 'no limit' : 'default'),
    ),
    one.stored_bytes
      ? exactSize(one.stored_bytes).shown
      : quiet(one.user === EVERY_USER ? 'no limit' : 'default'),
    button('Change', () => changeQuota(page, one.user, one), {
      class: 'link',
      'aria-label': `Change ${title(one.user)}`,
    }),
  ];
  return table(
    'Quotas',
    columns,
    all.map((one) => row(one).slice(0, columns.length)),
  );
};

/** @param {Page} page */
export const quotas = (page) => {
  const list = listing(page, 'quotas', 'name');
  /** @type {(find?: string) => Node} */
  const none = (find) =>
    h(
      'p',
      { class: 'quiet' },
      find ? `No quotas match “${find}”.` : 'There are no quotas, so no user is slowed down.',
    );
  return {
    load: async () => (await page.has('describe-configs', 'cluster')) && list.load(),
    /** @param {{quotas: Quota[], total: number, find?: string} | false} data */
    draw: (data) => [
      frame(page, 'Quotas'),
      data
        ? [
            h(
              'div',
              { class: 'bar' },
              list.find(),
              page.may('alter-configs', 'cluster') && button('New quota', () => changeQuota(page)),
            ),
            data.total ? quotaTable(page, data.quotas) : none(data.find),
            list.footer(data),
          ]
        : lacking('the quotas', 'describe-configs'),
    ],
  };
};
