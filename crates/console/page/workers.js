// Who works off a queue? The table of its workers, whose locks an operator can free.

/** @import { Description, Page, Worker } from './states.js' */

import { call } from './api.js';
import { confirmDanger, dangerButton } from './danger.js';
import { h, quiet } from './dom.js';
import { mayWork } from './states.js';
import { longTable } from './table.js';
import { count, counted } from './text.js';

const DRAINED = ' is drained for the last attempt of a message that may crash workers';

/** @type {(page: Page, queue: string, worker: Worker) => Node} */
const freeButton = (page, queue, { name, acquired }) => {
  const run = async () => {
    const { freed } = await call('POST', ['queues', queue, 'free'], { body: { worker: name } });
    page.say(`${counted(freed, 'lock')} freed.`);
    page.refresh();
  };
  const title = `Free locks of ${name || 'unknown workers'}`;
  const text = [
    `It holds ${counted(acquired, 'message')}. Each is delivered again, or is dead if this was its last attempt. `,
    'If the worker still runs, its work may be done twice.',
  ];
  const ask = () => confirmDanger(`${title}?`, 'Free the locks', run, h('p', {}, text));
  return dangerButton('Free locks', ask, { class: 'link danger', 'aria-label': title });
};

/** @type {(page: Page, queue: Description) => unknown} */
export const workers = (page, queue) => {
  if (!queue.workers.length) return h('p', { class: 'quiet' }, 'No worker waits or holds a record.');
  const columns = [['Worker'], ['Polls and streams', 'n wide'], ['Acquired', 'n']];
  if (mayWork(page, queue)) columns.push(['Action', 'n']);
  /** @type {(worker: Worker) => unknown[]} */
  const row = (one) =>
    [
      [one.name || quiet('unknown'), one.drained && quiet(DRAINED)],
      count(one.sessions),
      count(one.acquired),
      one.acquired > 0 && freeButton(page, queue.name, one),
    ].slice(0, columns.length);
  return longTable(page, 'Workers', columns, queue.workers, row);
};
