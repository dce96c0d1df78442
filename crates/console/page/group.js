// Why is this group slow, and who reads what?

import { call } from './api.js';
import { chart, span } from './chart.js';
import { confirmDanger, dangerButton } from './danger.js';
import { button, choice, form, h, link, quiet } from './dom.js';
import { lag, longTable } from './table.js';
import { clock, count, counted, duration, localInput, sentence } from './text.js';

const TARGETS = [['time', 'a time'], ['beginning', 'the beginning'], ['end', 'the end'], ['offset', 'an offset'], ['back', 'so many records back']];

const who = (member) => `${member.client_id || member.id} at ${member.host}`;

const summary = (data) => {
  const slowest = data.members.reduce((a, b) => (b.lag > a.lag ? b : a), data.members[0]);
  const owned = data.members.reduce((sum, member) => sum + member.partitions, 0);
  const growth = data.grows_since ? ` and ${data.growth_per_second < 1 ? 'has grown' : `grows by ${count(data.growth_per_second)} each second`} since ${clock(data.grows_since)}` : '';
  const fresh = data.partitions.filter((one) => one.committed === null);
  const unread = data.uncommitted.map((one) => ({ ...one, partitions: one.partitions - fresh.filter(({ topic }) => topic === one.topic).length }));
  return [
    data.lag ? `The lag is ${counted(data.lag, 'record')}${growth}.` : data.lag === 0 && data.partitions.length > 0 ? 'The group has no lag.' : 'The lag is not known.',
    fresh.some((one) => one.lag) && `It has not committed in ${counted(fresh.length, 'partition')}, where all records count.`,
    ...unread.filter((one) => one.partitions > 0).slice(0, 3).map((one) => `This leaves out ${counted(one.partitions, 'partition')} of ${one.topic} without a committed offset.`),
    ...data.partitions.filter((one) => one.beyond_end).slice(0, 3).map((one) => `The offset in ${one.topic} ${one.partition} lies beyond the end, so all its records count.`),
    data.oldest_unread && `The oldest unread record is ${duration(Date.now() - data.oldest_unread)} old.`,
    slowest ? `${counted(data.members.length, 'member')} ${data.members.length === 1 ? 'reads' : 'read'} ${counted(owned, 'partition')}.` : 'It has no members, so nothing is read.',
    slowest?.lag > 0 && `Furthest behind is ${who(slowest)}, with ${counted(slowest.lag, 'record')}.`,
  ].filter(Boolean).join(' ');
};

const ago = (ms) => (ms === null ? '–' : duration(Date.now() - ms));

const progress = (page, { topics }, members) => topics.length > 0 && longTable(page, 'Progress of the group',
  [['Topic'], ['Oldest record', 'n'], ['Waits in', 'wide'], ['Last progress', 'n wide'], ['Records a second', 'n wide'], ['Skipped', 'n']], topics,
  (one) => [
    link(['topics', one.topic], one.topic),
    h('span', { class: one.stuck && 'warn' }, ago(one.oldest_appended)),
    quiet(one.oldest_partition === null ? '–' : `partition ${one.oldest_partition}, ${members.get(one.oldest_member) ?? 'no member'}`),
    ago(one.last_progress),
    count(one.records_per_second),
    Object.entries(one.skipped).map(([reason, skipped]) => `${count(skipped)} (${reason})`).join(', ') || '0',
  ]);

const resetting = (page, name) => {
  let target = 'time', topic = '', preview = null, previews = 0, maySkip = false, problem = '';
  const anHourAgo = localInput(Date.now() - 36e5);
  const request = async (body) => {
    try {
      problem = '';
      return await call('POST', ['groups', name, 'offsets'], { body });
    } catch (error) {
      problem = sentence(error.message);
      return null;
    }
  };
  const show = async ({ amount }) => {
    const value = target === 'time' ? '@' + new Date(amount.value).toISOString() : Number(amount?.value);
    const body = { topic: topic || undefined, ...(target === 'back' ? { shift_by: -value } : { to: amount ? value : target }) };
    preview = await request({ ...body, preview: true });
    // A checkbox keeps its tick while its id stays.
    previews += 1;
    maySkip = false;
    page.redraw();
  };
  const reset = async () => {
    if (!preview) return;
    const done = await request({ plan: preview.plan, allow_skip: preview.skipped });
    preview = null;
    if (done) topic = '';
    if (done) page.say(`The offsets of ${counted(done.partitions.length, 'partition')} were reset.`);
    page.refresh();
  };
  const allow = ({ target: box }) => {
    maySkip = box.checked;
    page.redraw();
  };
  const forget = () => {
    preview = null;
    page.redraw();
  };
  const outcome = () => {
    const { skipped, partitions } = preview;
    const again = partitions.reduce((sum, one) => sum + (one.before > one.end ? 0 : Math.max(0, one.before - one.committed)), 0);
    const verb = (number) => `${counted(number, 'record')} ${number === 1 ? 'is' : 'are'}`;
    return [(again || !skipped) && `${verb(again)} read again`, skipped && `${verb(skipped)} skipped`].filter(Boolean).join(', ');
  };
  return ({ members, uncommitted }) => [
    h('h2', {}, 'Reset offsets'),
    h('p', { class: 'quiet' }, 'A reset is possible while the group has no members. The preview works at any time.'),
    form({ class: 'bar' }, show,
      choice('To', TARGETS, target, (chosen) => {
        target = chosen;
        forget();
      }),
      !['beginning', 'end'].includes(target) && h('input', {
        id: target, name: 'amount', required: true, oninput: forget,
        ...(target === 'time' ? { type: 'datetime-local', 'aria-label': 'Time', value: anHourAgo } : { type: 'number', min: 0, 'aria-label': target === 'back' ? 'Records' : 'Offset' }),
      }),
      uncommitted.length > 0 && choice('In', [['', 'partitions with an offset'], ...uncommitted.map((one) => [one.topic, `all of ${one.topic}`])], topic, (chosen) => {
        topic = chosen;
        forget();
      }),
      h('button', {}, 'Preview')),
    h('p', { class: 'bad', role: 'alert' }, problem),
    preview && [
      longTable(page, 'Preview', [['Partition'], ['Committed offset', 'n'], ['New offset', 'n'], ['Lag afterwards', 'n'], ['Skipped', 'n']], preview.partitions,
        (one) => [h('span', { class: 'place' }, `${one.topic} ${one.partition}`), count(one.before), count(one.committed), count(one.lag), count(one.skipped)], { tabindex: 0, role: 'region', 'aria-label': 'New offsets' }),
      page.may('read', 'group') && h('div', { class: 'bar' },
        preview.skipped > 0 && h('label', {}, h('input', { type: 'checkbox', id: `skip-${previews}`, onchange: allow }), `Skip ${counted(preview.skipped, 'unread record')}`),
        button(`Reset ${counted(preview.partitions.length, 'partition')}: ${outcome()}`, reset, { class: 'main danger', disabled: members.length > 0 || (preview.skipped > 0 && !maySkip), css: { height: 'auto' } }),
        members.length > 0 && quiet(`Stop ${members.length > 1 ? `all ${members.length} members` : `the member ${who(members[0])}`} first.`)),
    ],
  ];
};

const deletion = (page, name, { members }) => {
  const remove = async () => {
    await call('DELETE', ['groups', name]);
    page.go(['groups'], `${name} was deleted.`);
  };
  const ask = () => confirmDanger(`Delete ${name}?`, 'Delete the group', remove,
    h('p', {}, 'Its offsets are deleted permanently. If its program starts again, it begins as a new group does.'));
  return h('div', { class: 'bar' },
    dangerButton('Delete group', ask, { disabled: members.length > 0 }),
    members.length > 0 && quiet('Only a group without members can be deleted.'));
};

export const group = (page, name) => {
  const reset = resetting(page, name);
  return {
    load: () => Promise.all([page.get(['groups', name]), page.get(['history', 'groups', name], span(page))]),
    draw([data, history]) {
      const members = new Map(data.members.map((member) => [member.id, who(member)]));
      const next = (one) => (one.lag && one.committed !== null ? link(['topics', one.topic, one.partition, one.end - one.lag], count(one.committed)) : count(one.committed));
      return [
        h('h1', {}, name),
        h('p', {}, summary(data)),
        h('div', {}, chart(page, 'Lag', [['records behind', history.lag]], { now: data.lag })),
        longTable(page, 'Partitions of the group', [['Partition'], ['Member', 'wide'], ['Committed offset', 'n'], ['End offset', 'n wide'], ['Lag', 'n']], data.partitions,
          (one) => [link(['topics', one.topic], `${one.topic} ${one.partition}`), quiet(members.get(one.member) ?? 'none'), next(one), count(one.end), lag(one.lag)]),
        h('div', {}, progress(page, data, members)),
        h('div', {}, reset(data)),
        page.may('delete', 'group') && deletion(page, name, data),
      ];
    },
  };
};
