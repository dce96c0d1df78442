// Where does this exchange send messages?

/** @import { Binding, BindingPage, Destination } from './bindings.js' */
/** @import { Exchange } from './exchanges.js' */
/** @import { Failure, Fields, Page } from './states.js' */

import { argumentLines, bindingTable, destinationLink, pages } from './bindings.js';
import { field, form, h, link } from './dom.js';
import { flags } from './exchanges.js';
import { policyFacts } from './policies.js';
import { counted, sentence } from './text.js';
import { bindButton, publishButton, unbindButton } from './wiring.js';

/** @typedef {{route?: {queues: Destination[], others: number}, problem?: string}} Trial */

/** @type {(trial: Trial) => unknown} */
const outcome = ({ route, problem }) => {
  if (!route) return problem && h('p', { class: 'bad' }, problem);
  const total = route.queues.length + route.others;
  if (!total) return h('p', { class: 'warn' }, 'No queue would get the message.');
  const items = route.queues.map((one) => h('li', { class: 'stored' }, destinationLink(one)));
  if (route.others) items.push(h('li', { class: 'quiet' }, counted(route.others, 'unlisted queue')));
  return [h('p', {}, `The message would reach ${counted(total, 'queue')}:`), h('ul', {}, items)];
};

/**
 * The form that shows where a message would go. Its answer follows changes of the bindings.
 * @param {Page} page
 * @param {string} name
 */
const tester = (page, name) => {
  /** @type {{key: string, header: string[]} | undefined} */
  let message;
  /** @type {(fields: Fields) => void} */
  const submit = ({ key, headers }) => {
    message = { key: key.value, header: headers.value.split('\n') };
    page.refresh();
  };
  /** @type {() => Promise<Trial>} */
  const load = async () => {
    try {
      return { route: message && (await page.get(['exchanges', name, 'route'], message)) };
    } catch (failure) {
      return { problem: sentence(/** @type {Failure} */ (failure).message) };
    }
  };
  /** @type {(trial: Trial, atTopic: boolean) => unknown} */
  const draw = (trial, atTopic) => [
    form(
      { class: 'form' },
      submit,
      field(atTopic ? 'Message' : 'Routing key', { name: 'key' }),
      field(
        `${atTopic ? 'Attributes' : 'Headers'}: lines of NAME=TEXT or NAME:=JSON`,
        { name: 'headers', class: 'short' },
        'textarea',
      ),
      h('div', { class: 'bar' }, h('button', {}, 'Show the route')),
    ),
    h('div', { role: 'status', id: 'route' }, outcome(trial)),
  ];
  return { load, draw };
};

/** @type {(exchange: Exchange) => boolean} */
const isSns = (one) => one.type === 'sns';

/** @type {(exchange: Exchange) => unknown[]} */
const facts = (one) => [
  isSns(one)
    ? `An SNS topic with ${counted(one.binding_count, 'subscription')}. Only SNS clients publish and subscribe.`
    : `${one.type.startsWith('x-') ? 'An' : 'A'} ${one.type} exchange with ${counted(one.binding_count, 'binding')}; ${flags(one)}.`,
  one.arguments.Policy && ' Its IAM Policy is only stored, and neither grants nor limits anything.',
  one.creator && ` Declared by ${one.creator}.`,
  one.alternate && [' Unmatched messages go to ', link(['exchanges', one.alternate], one.alternate), '.'],
  policyFacts(one),
];

/**
 * @param {Page} page
 * @param {string} name
 */
export const exchange = (page, name) => {
  const list = pages(page, ['exchanges', name, 'bindings']);
  const test = tester(page, name);
  /** @type {(binding: Binding) => unknown} */
  const unbind = (one) => unbindButton(page, one);
  /** @type {(data: BindingPage) => unknown} */
  const rows = ({ bindings }) => {
    // Its owner may remove bindings without the right to read.
    const mayUnbind = ['read', 'write', 'alter'].some((operation) => page.may(operation, 'topic'));
    return (
      bindings.length > 0 &&
      bindingTable(bindings, 'Destination', (one) => destinationLink(one.destination), mayUnbind && unbind)
    );
  };
  return {
    load: () => Promise.all([page.get(['exchanges', name]), list.load(), test.load()]),
    /** @param {[Exchange, BindingPage, Trial]} loaded */
    draw: ([described, bound, trial]) => [
      h(
        'div',
        { class: 'title' },
        h('h1', {}, name),
        !described.internal && !isSns(described) && page.may('write', 'topic') && publishButton(page, name),
      ),
      h('p', { class: 'quiet' }, facts(described)),
      h('div', {}, argumentLines(described.arguments)),
      h('h2', {}, 'Where would a message go?'),
      test.draw(trial, isSns(described)),
      h('h2', {}, isSns(described) ? 'Subscriptions' : 'Bindings'),
      list.draw(rows(bound), bound.next),
      h(
        'div',
        { class: 'bar' },
        !isSns(described) && page.may('read', 'topic') && bindButton(page, { source: name }),
      ),
    ],
  };
};
