// The first view: what is wrong, who serves what, how fast records flow, what happened.
import { bytes, clock, figure, h, legend, number, overTime, plural, replica, s, section, sign, spark, table } from './draw.js';
import { allBrokers, brokerTable } from './brokers.js';
import { control } from './changes.js';
import { failoverSteps } from './failovers.js';
import { link } from './navigation.js';
import { prose } from './parts.js';
import { mayChange } from './talk.js';

export const cluster = () => ({
  name: '',
  draw: view => [hero(view), view.failover.length > 0 && section('failover', 'Failover', failoverSteps(view)), rates(view), brokers(view), topics(view), events(view)],
});

function hero(view) {
  const [first, ...others] = view.headlines, { mode, generation, controller, epoch } = view.coordination;
  const all = allBrokers(view), running = all.filter(it => it.state === 'running').length;
  const fact = (...parts) => h('li', null, parts.map((it, index) => index % 2 ? h('b', null, it) : it));
  return h('div', { class: 'hero small', 'aria-live': 'polite' },
    h('p', { class: 'verdict' }, sign(first.sign), first.verdict), h('h1', null, prose(first.sentence)),
    others.length > 0 && h('ul', { class: 'signs' }, others.map(it => h('li', null, sign(it.sign), h('b', null, it.verdict), '. ', prose(it.sentence)))),
    view.brokers.length > 0 && h('ul', { class: 'facts-row' },
      mode && fact('Mode ', h('a', { href: '#mode' }, mode), generation ? `, generation ${generation}` : ''),
      controller != null && fact('Controller ', h('a', { href: '#controllers' }, controller), epoch != null ? `, epoch ${number(epoch)}` : ''),
      fact('Brokers ', h('a', { href: '#brokers' }, running === all.length ? running : `${running} of ${all.length}`)),
      fact('Partitions ', number(view.partitions), view.offline ? ', offline ' : '', view.offline || '', view.short ? ', under-replicated ' : '', view.short ? number(view.short) : ''),
      running > 0 && fact('Log growth ', bytes(view.bytes_per_s), '/s')));
}

/// Faults are marked: what a failover costs is to be seen.
export function rates(view, title = 'Records per second') {
  const { at_ms, written, read } = view.rates, now = at_ms.at(-1) ?? view.at_ms;
  const marks = view.events.filter(it => /^Broker \d+ (lost|is back)/.test(it.text)).slice(0, 4)
    .map(it => ({ at: it.at_ms, text: it.text.match(/^Broker \d+ (lost|is back)/)[0] }));
  const isObserved = view.brokers.some(it => it.state === 'running');
  const latest = values => isObserved ? number(values.at(-1) ?? 0) : '–';
  const label = `${title} over two minutes: now ${latest(written)} written, ${latest(read)} read`;
  const lines = [{ name: 'written', values: written, area: true }, { name: 'read', values: read }];
  return section('rates', title, h('div', null,
    h('p', null, legend('written', h('b', null, latest(written)), ' written'), legend('read', h('b', null, latest(read)), ' read by groups')),
    overTime(at_ms, read.some(Boolean) ? lines : lines.slice(0, 1), marks, now, label)));
}

function brokers(view) {
  return section('brokers', 'Brokers', brokerTable(view),
    view.map.topics.length > 0 && figure('Replicas', 'filled: leader; dot: elected in the last failover; outline: follower; dash: out of sync or offline', map(view.map)));
}

/// A column for each partition, a row for each broker.
function map({ brokers, topics, left_out }) {
  const many = brokers.length > 8, row = many ? 16 : 30, height = many ? 10 : 20, marks = [];
  const all = topics.reduce((sum, [, partitions]) => sum + partitions.length, 0), gap = Math.min(.7, 15 / topics.length);
  const width = (100 - gap * (topics.length - 1)) / all, names = [];
  let at = 0;
  brokers.forEach((id, index) => marks.push(s('text', { x: 0, y: 4 + height / 2 + index * row, dx: -10, class: 'ink b e' }, id)));
  for (const [name, partitions] of topics) {
    const share = width * partitions.length;
    // A name is clipped to the width of its partitions.
    if (share >= 4) names.push(h('a', { href: link('topic', name), title: name, vars: { at: `${at + width * .12}%`, share: `${share - width * .12}%` } }, name));
    partitions.forEach((letters, partition) => {
      brokers.forEach((id, index) => marks.push(replica(letters[index], `${at + width * .12}%`, `${width * .76}%`, index * row, height, `${name} ${partition}: broker ${id} `)));
      at += width;
    });
    at += gap;
  }
  const label = `Replicas of ${plural(all, 'partition')} on ${plural(brokers.length, 'broker')}`;
  return h('div', null, h('div', { class: 'plot map' }, h('div', { class: 'map-names' }, names), s('svg', { height: 2 + brokers.length * row, role: 'img', 'aria-label': label }, marks)),
    left_out > 0 && h('p', { class: 'note' }, `${plural(left_out, 'more partition')} not shown.`));
}

/// Names of groups with what they have not read yet.
export const lag = group => [h('a', { href: link('group', group.name) }, group.name), ' ', h('b', null, number(group.lag)),
  group.state === 'Empty' ? h('small', null, 'no members') : grows(group) && h('small', null, `growing by ${number(group.growth)}/s`)];
export const grows = group => group.growth > Math.max(1, group.rate / 100) && group.lag > group.rate;

function topics(view) {
  const rows = view.topics.map(it => ({
    class: it.offline ? 'bad' : it.short ? 'late' : null,
    cells: [h('a', { href: link('topic', it.name) }, it.name), number(it.partitions), number(it.rate), spark(it.rates), it.groups.length ? it.groups.map(group => h('div', null, lag(group))) : '–'],
  }));
  const more = view.topics_all - view.topics.length;
  return section('topics', 'Topics', rows.length ? table(['Topic', '~>Partitions', '>Records/s', '~Last 2 minutes', 'Consumer lag'], rows) : h('p', { class: 'empty' }, 'No topics are visible.'),
    more > 0 && h('p', { class: 'note' }, `Showing the ${view.topics.length} busiest of ${plural(view.topics_all, 'topic')}. `, h('a', { href: '#topics' }, 'Search topics')),
    mayChange && control('create'));
}

let shown = [];
function events(view) {
  // No row moves under the pointer.
  if (!document.querySelector('#events table:hover')) shown = view.events;
  if (!shown.length) return null;
  return section('events', 'Events', table(['Time', 'Event'], shown.map(it => [clock(it.at_ms, true), h('span', { class: it.bad && 'trouble' }, it.text)]), 'events'));
}
