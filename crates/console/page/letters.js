// Which records are dead, and why? The tab that lists them, a page at a time.

/** @import { Page, Status } from './states.js' */

import { button, h, quiet } from './dom.js';
import { message } from './message.js';
import { part } from './record.js';
import { redrive } from './redrive.js';
import { place } from './states.js';
import { count } from './text.js';

/** @typedef {{messages: Status[], next: string | null}} LetterPage */

const COLUMNS = [
  ['Record', ''],
  ['Reason', ''],
  ['Deliveries', 'n wide'],
  ['Value', 'wide'],
];

/**
 * @param {Page} page
 * @param {string} name
 */
export const letters = (page, name) => {
  /** @type {Set<string>} */
  const chosen = new Set();
  /** @type {string[]} The tokens that lead to the page that is shown. */
  let tokens = [];
  let opened = '';
  // A checkbox keeps its tick while its id stays, so a new selection needs new ids.
  let selection = 0;

  /** @type {(to: string[]) => void} */
  const turn = (to) => {
    tokens = to;
    document.querySelector('main')?.focus();
    page.refresh();
  };
  const restart = () => {
    chosen.clear();
    selection++;
    tokens = [];
    page.refresh();
  };
  /** @type {(id: string) => void} */
  const open = (id) => {
    opened = id;
    page.redraw();
  };
  page.onEscape = () => {
    document.getElementById(`open-${opened}`)?.focus();
    open('');
  };

  /** @type {(letter: Status) => unknown[]} */
  const rows = (letter) => {
    const position = place(letter);
    // A record can have two copies in the dead-letter topic.
    const id = `${position}-${letter.dead_letter ? place(letter.dead_letter) : ''}`;
    const isOpen = opened === id;
    /** @type {(event: {target: HTMLInputElement}) => void} */
    const onchange = ({ target }) => {
      if (target.checked) chosen.add(position);
      else chosen.delete(position);
      page.redraw();
    };
    const tick = { type: 'checkbox', id: `tick-${selection}-${id}`, checked: chosen.has(position), onchange };
    const cells = [
      h(
        'div',
        { class: 'pick' },
        page.may('read', 'group') && h('input', { ...tick, 'aria-label': `Choose ${position}` }),
        button(position, () => open(isOpen ? '' : id), {
          id: `open-${id}`,
          class: 'link',
          'aria-expanded': String(isOpen),
        }),
      ),
      letter.reason || quiet('none given'),
      count(letter.deliveries),
      letter.record
        ? h('span', { class: 'mono' }, part(letter.record, 'value', 120))
        : quiet('not available'),
    ];
    return [
      h(
        'tr',
        { class: isOpen && 'open' },
        cells.map((cell, at) => h('td', { class: COLUMNS[at][1] }, cell)),
      ),
      isOpen && h('tr', { class: 'open' }, h('td', { colspan: COLUMNS.length }, message(letter))),
    ];
  };

  const actions = () =>
    [false, true].flatMap((discard) => {
      const verb = discard ? 'Discard' : 'Redrive';
      const some = () => redrive(page, name, { discard, only: [...chosen] }, restart);
      return [
        button(`${verb} ${chosen.size ? `${count(chosen.size)} ` : ''}chosen`, some, {
          class: discard && 'danger',
          disabled: !chosen.size,
        }),
        button(`${verb} all`, () => redrive(page, name, { discard }, restart), {
          class: discard && 'danger',
        }),
      ];
    });

  return {
    /** @returns {Promise<LetterPage>} */
    load: () => page.get(['queues', name, 'messages'], { state: 'dead', after: tokens.at(-1) }),
    /** @param {LetterPage} data */
    draw({ messages, next }) {
      if (!messages.length && !next && !tokens.length) {
        return h('p', { class: 'bar quiet' }, 'This queue has no dead letters.');
      }
      const head = COLUMNS.map(([text, kind]) => h('th', { class: kind, scope: 'col' }, text));
      return [
        h('div', { class: 'bar' }, page.may('read', 'group') && actions()),
        h(
          'table',
          { class: 'letters' },
          h('caption', { class: 'unseen' }, 'Dead letters'),
          h('thead', {}, h('tr', {}, head)),
          h('tbody', {}, messages.map(rows)),
        ),
        h(
          'div',
          { class: 'bar' },
          !messages.length && quiet('This page has no dead letters of this queue.'),
          tokens.length > 0 && button('Previous page', () => turn(tokens.slice(0, -1)), { class: 'link' }),
          next &&
            button('Next page', () => tokens.at(-1) !== next && turn([...tokens, next]), { class: 'link' }),
        ),
      ];
    },
  };
};
