// Which consumer groups are behind?

import { spark } from './chart.js';
import { h, link, quiet } from './dom.js';
import { lag, listing, missing, table } from './table.js';
import { count } from './text.js';

export const groups = (page) => {
  const list = listing(page, 'groups', '-lag');
  return {
    load: list.load,
    draw: (data) => [
      h('h1', {}, 'Consumer groups'),
      h('div', { class: 'bar' }, list.find()),
      missing(data),
      data.total ? table('Consumer groups', [
        list.column('Group', '', 'name'), ['Lag in the last hour', 'wide'], list.column('Lag', 'n', '-lag'), list.column('Members', 'n', '-members'), ['State', 'wide'],
      ], data.groups.map((one) => [link(['groups', one.name], one.name), spark(one.last_hour), lag(one.lag), count(one.members), quiet(one.state)]))
        : h('p', { class: 'quiet' }, data.find ? `No group has “${data.find}” in its name.`
          : ['There are no groups yet. This starts one: ', h('code', {}, 'tidelog consume TOPIC --group NAME')]),
      list.footer(data),
    ],
  };
};
