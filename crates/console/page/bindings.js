// Tables of bindings, and lists that come a page at a time.

/** @import { Page } from './states.js' */

import { keepDigits } from './api.js';
import { button, h, link, quiet } from './dom.js';
import { table } from './table.js';

/** @typedef {Record<string, unknown>} Arguments */
/** @typedef {{type: string, name: string | null, broker?: number}} Destination */
/**
 * @typedef {{
 *   source: string, destination: Destination, key: string, arguments: Arguments,
 * }} Binding
 */
/** @typedef {{bindings: Binding[], next: string | null}} BindingPage */

/** @type {(destination: Destination) => unknown} */
export const destinationLink = ({ type, name, broker }) => {
  if (type === 'queue') return link(['queues', name, 'routing'], name);
  if (type === 'exchange') return [link(['exchanges', name], name), quiet(' exchange')];
  return [name, quiet(` exclusive queue at broker ${broker}`)];
};

/**
 * Writes each argument on a line, as the field for headers reads it.
 * @type {(all: Arguments) => Node[]}
 */
export const argumentLines = (all) =>
  Object.entries(all).map(([name, value]) => {
    const text = typeof value === 'string' ? `=${value}` : `:=${JSON.stringify(value)}`;
    return h('div', { class: 'mono stored' }, name + text);
  });

/**
 * Reads lines of NAME=TEXT or NAME:=JSON.
 * @type {(text: string) => Arguments}
 */
export const parseArguments = (text) => {
  /** @type {(line: string) => [string, unknown]} */
  const parse = (line) => {
    const [, name, colon, value] = line.match(/^([^=]+?)(:?)=(.*)$/s) ?? [];
    if (!name) throw { message: `the line “${line}” is neither NAME=TEXT nor NAME:=JSON` };
    try {
      return [name, colon ? JSON.parse(value, keepDigits) : value];
    } catch {
      throw { message: `the value of ${name} is not valid JSON; use = for text` };
    }
  };
  return Object.fromEntries(
    text
      .split('\n')
      .filter((line) => line.trim())
      .map(parse),
  );
};

/**
 * @param {Binding[]} bindings
 * @param {string} heading
 * @param {(binding: Binding) => unknown} end Draws the other end of a binding.
 * @param {false | ((binding: Binding) => unknown)} action Draws the last cell of a row.
 */
export const bindingTable = (bindings, heading, end, action) => {
  /** @type {(binding: Binding) => unknown[]} */
  const row = (one) => [
    end(one),
    one.key ? h('div', { class: 'mono stored' }, one.key) : quiet('empty'),
    argumentLines(one.arguments),
    ...(action ? [action(one)] : []),
  ];
  const columns = [[heading], ['Key'], ['Arguments'], ...(action ? [['Action']] : [])];
  return table('Bindings', columns, bindings.map(row));
};

/**
 * Follows a list of the API whose pages name their successors.
 * @param {Page} page
 * @param {string[]} path Its last part names the entries.
 */
export const pages = (page, path) => {
  const noun = path.at(-1);
  /** @type {string[]} The tokens that lead to the page that is shown. */
  let tokens = [];
  /** @type {(text: string, to: string[]) => Node} */
  const turn = (text, to) => {
    const go = () => {
      tokens = to;
      document.querySelector('main')?.focus();
      page.refresh();
    };
    return button(`${text} ${noun}`, go, { class: 'link' });
  };
  return {
    load: () => page.get(path, { after: tokens.at(-1) }),
    /** @type {(content: unknown, next: string | null) => Node} */
    draw: (content, next) => {
      const none = next || tokens.length ? 'This page has none.' : `There are no ${noun} that you may see.`;
      const back = tokens.length > 0 && turn('Previous', tokens.slice(0, -1));
      const onward = next && next !== tokens.at(-1) && turn('Next', [...tokens, next]);
      const bar = (back || onward) && h('div', { class: 'bar' }, back, onward);
      return h('div', {}, content || h('p', { class: 'quiet' }, none), bar);
    },
  };
};
