// Lists, searches and follows the records of a topic. A search is a series of requests, so it ends
// with Stop or when the tab is closed.

import { button, choice, form, h, link } from './dom.js';
import { publish } from './publish.js';
import { detail, part } from './record.js';
import { clock, count, counted, localInput, sentence } from './text.js';

const STEP = 50, MAX_ROWS = 1000, FOLLOW_MS = 1000, MAX_PARTITIONS = 1000;
const STARTS = [['', 'newest'], ['beginning', 'oldest'], ['time', 'a time'], ['offset', 'an offset']];

// Each word or quoted phrase must occur, in any case. Between slashes stands a regular expression.
const filters = (find = '') => {
  const found = { filter: [], filter_key: [], filter_header: [] };
  for (const [, key, header, phrase, regex, flag, word] of find.matchAll(/(?:(key): *|header\.([^\s:=]+): *)?(?:"([^"]+)"(?!\S)|\/(.+?)\/(i?)(?!\S)|(\S+))/g)) {
    const pattern = (regex && !flag ? '' : '(?i)') + (regex ?? (phrase ?? word).replace(/[\\.+*?()|[\]{}^$]/g, '\\$&'));
    found[header ? 'filter_header' : key ? 'filter_key' : 'filter'].push(header ? `${header}=${pattern}` : pattern);
  }
  return found;
};

// Names the records that a listing lacks.
const gaps = ({ answer, deleted }) => [
  answer?.partitions_missing && `The records of partition ${answer.partitions_missing.join(', ')} are missing: no leader answers.`,
  answer?.partitions_delayed && `Further records of partition ${answer.partitions_delayed.join(', ')} are held back, as under a fetch quota.`,
  deleted > 0 && `Up to ${counted(deleted, 'record')} had been deleted before they could be shown.`,
].filter(Boolean).join(' ');

const deletedIn = (answer) => (answer.offsets_deleted ?? []).reduce((sum, { start, end }) => sum + end - start, 0);

export const records = (page, topic) => {
  const path = ['topics', topic, 'records'], { query } = page;
  let start = /^\d+$/.test(query.from) ? 'offset' : query.from?.[0] === '@' ? 'time' : query.from ?? '';
  // The state of the newest listing. A response for an earlier one is dropped.
  let list, lastCount, id, open = null, isFollowing = false;
  const wish = () => ({ ...filters(query.find), partition: query.partition, preview: true });

  const load = async () => {
    const mine = list, run = (mine.run = {}), wanted = mine.rows.length + STEP;
    mine.error = null;
    do {
      try {
        const from = query.from ? (mine.next ? { after: mine.next } : { from: query.from }) : { before: mine.next };
        const answer = await page.get(path, { ...wish(), ...from, limit: wanted - mine.rows.length });
        if (mine !== list || mine.run !== run) return;
        mine.rows.push(...answer.records);
        mine.searched += answer.searched?.records ?? 0;
        mine.deleted += deletedIn(answer);
        mine.newest ??= answer.after;
        Object.assign(mine, { answer, next: query.from ? answer.after : answer.before });
        // A link to a search that has found nothing yet continues it.
        if (query.find && !query.from && !mine.rows.length) page.remember({ before: answer.remaining > 0 && answer.before });
      } catch (error) {
        mine.error = error;
      }
      if (mine.error || !mine.answer.remaining || mine.rows.length >= wanted) mine.run = null;
      page.redraw();
    } while (mine.run === run && !page.stop.signal.aborted);
  };
  const begin = (change) => {
    if (change) page.remember({ before: null, ...change });
    [list, open] = [{ rows: [], searched: 0, deleted: 0, skipped: 0, next: !query.from && query.before }, null];
    load();
    page.redraw();
  };
  const follow = async () => {
    const mine = list;
    if (page.stop.signal.aborted) return;
    if (isFollowing && mine.newest && !document.hidden && !open) {
      try {
        const answer = await page.get(path, { ...wish(), after: mine.newest, order: 'newest', limit: STEP });
        const rows = [...answer.records, ...(answer.remaining ? [] : mine.rows)];
        mine.deleted += deletedIn(answer);
        mine.isCut ||= answer.remaining > 0 || rows.length > STEP;
        Object.assign(mine, { rows: rows.slice(0, STEP), newest: answer.after, skipped: answer.remaining, error: null });
      } catch (error) {
        mine.error = error;
      }
      page.redraw();
    }
    setTimeout(follow, FOLLOW_MS);
  };
  const toggle = (record) => {
    open = open?.record === record ? null : { record, draw: detail(page, topic, record.partition, record.offset) };
    page.redraw();
  };
  page.onEscape = () => {
    document.querySelector('[aria-expanded=true]')?.focus();
    if (open) toggle(open.record);
  };
  page.onPublished = () => !query.from && !query.find && !isFollowing && begin({});

  const submit = ({ find, place, partition, following }) => {
    const from = start === 'time' ? '@' + new Date(place.value).toISOString() : start === 'offset' ? place.value : start;
    if (from) following.checked = isFollowing = false;
    begin({ find: find.value.trim(), from, partition: partition.value });
  };
  const controls = (data) => form({ class: 'bar', role: 'search' }, submit,
    choice('From', STARTS, start, (chosen) => {
      start = chosen;
      page.redraw();
      if (!['time', 'offset'].includes(chosen)) document.querySelector('form').requestSubmit();
    }),
    h('span', { hidden: !['time', 'offset'].includes(start) },
      start === 'time' && h('input', { id: 'time', name: 'place', required: true, type: 'datetime-local', 'aria-label': 'Time', value: localInput(Date.parse(query.from?.slice(1)) || Date.now() - 36e5) }),
      start === 'offset' && h('input', { id: 'offset', name: 'place', required: true, type: 'number', min: 0, 'aria-label': 'Offset', value: Number(query.from) || 0, css: { width: '120px' } })),
    h('label', {}, 'Partition', h('input', {
      name: 'partition', type: 'number', min: 0, max: data.partitions.length - 1, value: query.partition, css: { width: '72px' },
      placeholder: data.partitions.length > MAX_PARTITIONS ? '' : 'all',
    })),
    h('label', { class: 'grow' }, 'Find', h('input', { name: 'find', type: 'search', autocomplete: 'off', value: query.find, placeholder: 'text, key:ada, header.id:7' })),
    h('button', {}, 'Search'),
    h('label', {}, h('input', { name: 'following', type: 'checkbox', onchange: ({ target }) => {
      isFollowing = target.checked;
      if (isFollowing) target.form.querySelector('select').value = start = '';
      if (isFollowing || list.isCut) begin({ from: null });
    } }), 'Follow'),
    page.may('write', 'topic') && button('Publish', () => publish(page, topic)));

  const stop = () => {
    list.run = null;
    page.redraw();
  };
  const progress = (data) => {
    const { rows, answer, searched, run, error, skipped } = list;
    if (error) return h('span', { class: 'bad' }, sentence(error.message), ' ', button('Try again', () => (answer && !isFollowing ? load() : begin({})), { class: 'link' }));
    if (isFollowing) return [open ? 'Following is paused while a record is open.' : 'Following.', skipped > 0 && ` ${count(skipped)} more came, and are not shown.`];
    if (!query.find) {
      if (!answer || rows.length || answer.remaining) return '';
      if (query.from || query.partition) return 'No records from here on.';
      // The first records of an empty topic appear by themselves.
      if (data.records && data.records !== lastCount) setTimeout(begin);
      lastCount = data.records;
      return data.partitions.some((one) => one.end > 0) ? 'No records: all have expired or were deleted.' : 'No records yet.';
    }
    if (answer && !answer.remaining) return `Searched all ${counted(searched, 'record')}. ${rows.length ? `${count(rows.length)} found.` : `None matches.${/key:|header\./.test(query.find) ? '' : ' For a key, write key: first.'}`}`;
    const total = searched + (answer?.remaining ?? 0), reached = answer?.searched.reached;
    return [
      h('progress', { max: total || 1, value: searched, 'aria-label': 'Searched' }),
      answer ? ` ${count(searched)} of about ${counted(total, 'record')}${reached ? `, ${query.from ? 'up' : 'back'} to ${clock(reached)}` : ''}. ${count(rows.length)} found. ` : ' Searching. ',
      rows.length < MAX_ROWS && button(run ? 'Stop' : 'Continue', run ? stop : load, { class: 'link' }),
    ];
  };
  const row = (record) => [
    h('tr', { class: 'mono' },
      h('td', { class: 'n' }, button(clock(record.timestamp, true), () => toggle(record), { class: 'link', 'aria-expanded': String(open?.record === record) })),
      h('td', { class: 'wide n' }, record.partition),
      h('td', { class: 'wide n' }, link(['topics', topic, record.partition, record.offset], count(record.offset))),
      h('td', { class: 'k' }, part(record, 'key', 300)),
      h('td', { class: 'v', onclick: () => getSelection().isCollapsed && toggle(record) }, part(record, 'value', 300))),
    open?.record === record && h('tr', { class: 'open' }, h('td', { colspan: 5 }, open.draw())),
  ];
  const footer = () => list.rows.length > 0 && !query.find && !isFollowing && (!list.answer.remaining ? `${counted(list.rows.length, 'record')}, and no more.`
    : list.rows.length < MAX_ROWS ? button(`Show ${STEP} ${query.from ? 'newer' : 'older'}`, () => list.run || load(), { class: 'link' }) : 'For more, choose a time or search.');

  begin();
  follow();
  // Another topic may have taken the name.
  const watch = (data) => {
    if (id && id !== data.id) setTimeout(begin, 0, {});
    id = data.id;
  };
  return (data) => [
    watch(data),
    controls(data),
    h('p', { class: 'full', role: 'status' }, progress(data)),
    h('p', { class: 'warn' }, gaps(list)),
    h('div', { class: 'scroll' }, list.rows.length > 0 && h('table', { class: 'records' },
      h('caption', { class: 'unseen' }, `Records, ${query.from ? 'oldest' : 'newest'} first`),
      h('thead', {}, h('tr', {}, [['Time'], ['Partition', 'wide n'], ['Offset', 'wide n'], ['Key'], ['Value']].map(([name, kind]) => h('th', { scope: 'col', class: kind }, name)))),
      h('tbody', {}, list.rows.map(row)))),
    h('p', { class: 'quiet' }, footer()),
  ];
};
