// One topic: how it does, who reads it, its records, partitions and settings. And the search for one.
import { bytes, duration, figure, h, noun, number, overTime, plural, replica, s, section, sign, spark, table } from './draw.js';
import { grows } from './cluster.js';
import { link } from './navigation.js';
import { filter, heading } from './parts.js';
import { control } from './changes.js';
import { mayChange } from './talk.js';

/// More partitions are folded, but for those that need a look.
const UNFOLDED = 20;
/// The server returns at most this many topics.
const TOPICS_MAX = 30;

export const topic = name => ({ name: `Topic ${name}`, question: { ask: 'topic', name }, draw: (_, it) => [hero(it), rates(it), groups(it), records(it), partitions(it), settings(it), changes(it)] });

function hero(it) {
  const fact = (word, value) => h('li', null, word, ' ', h('b', null, value));
  return h('div', { class: 'hero small' }, h('p', { class: 'verdict' }, sign(it.headline.sign), it.headline.verdict), h('h1', null, it.headline.sentence),
    h('ul', { class: 'facts-row' }, fact('Records', number(it.records)), it.size_bytes != null && fact('Size', bytes(it.size_bytes)),
      it.stored_bytes != null && fact('Size of all replicas', bytes(it.stored_bytes)), fact('Partitions', number(it.partitions.length)), fact('Groups', it.groups.length)));
}

function rates(it) {
  const { at_ms, written, read } = it.rates, now = written.at(-1) ?? 0;
  const growth = it.records && it.size_bytes ? now * it.size_bytes / it.records : 0;
  return section('rates', 'Records per second', h('div', null,
    h('p', null, h('b', null, number(now)), ' written, ', h('b', null, number(read[0] ?? 0)), ' read by groups', growth > 0 && `; growing by about ${bytes(growth)}/s`),
    overTime(at_ms, [{ name: 'written', values: written, area: true }], [], it.at_ms, `Records per second over two minutes: now ${number(now)} written`)));
}

/// What becomes of a lag, in words.
export const trend = group => group.growth == null ? 'not enough data' : grows(group) ? `growing by ${number(group.growth)}/s`
  : group.growth < -Math.max(1, group.rate / 100) ? `shrinking by ${number(-group.growth)}/s` : 'steady';

function groups(it) {
  if (!it.groups.length) return null;
  const behind = group => group.rate > 0 ? duration(1000 * group.lag / group.rate) : group.lag ? '–' : duration(0);
  return section('groups', 'Groups', table(['Group', '~State', '>Lag', '~>Time lag', '~Last 2 minutes', 'Trend'], it.groups.map(group => ({
    class: grows(group) ? 'late' : null,
    cells: [h('a', { href: link('group', group.name) }, group.name), group.state.toLowerCase(), number(group.lag), behind(group), spark(group.lags), trend(group)],
  }))));
}

const records = it => section('records', 'Records', h('div', { 'data-keep': `records/${encodeURIComponent(it.name)}/${it.partitions.length}` }));

function partitions(it) {
  const three = (letters, partition) => s('svg', { class: 'three', width: 23 * it.brokers.length, role: 'img', 'aria-label': letters },
    it.brokers.map((id, index) => replica(letters[index], 23 * index, 14, 0, 16, `${it.name} ${partition}: broker ${id} `)));
  const row = one => ({
    class: one.leader == null ? 'bad' : /[BG]/.test(one.letters) ? 'late' : null,
    cells: [String(one.index), three(one.letters, one.index), one.leader == null ? 'none' : String(one.leader), one.isr.join(', '),
      one.behind.map(([broker, lacks]) => `broker ${broker}, ${plural(lacks, 'record')}`).join('; ') || '–', one.first == null ? '–' : number(one.first), one.end == null ? '–' : number(one.end), bytes(one.size_bytes)],
  });
  const columns = ['Partition', 'Replicas', 'Leader', '~In sync', '~Replica lag', '~>Start offset', '>End offset', '~>Size'];
  const ill = it.partitions.filter(one => one.leader == null || /[BG]/.test(one.letters)), many = it.partitions.length > UNFOLDED;
  return section('partitions', 'Partitions', figure(`Replicas on ${noun(it.brokers.length, 'broker')} ${it.brokers.join(', ')}`, 'filled: leader; outline: follower; dash: out of sync or offline',
    many ? [ill.length > 0 && table(columns, ill.slice(0, UNFOLDED).map(row)), h('details', null, h('summary', null, `All ${it.partitions.length}`), table(columns, it.partitions.map(row)))]
      : table(columns, it.partitions.map(row))));
}

const settings = it => section('configuration', 'Configuration', control('settings', 'topic', it.name));
const changes = it => mayChange && !it.internal && section('changes', 'Actions', control('topic', it.name, it.partitions.length));

/// All topics whose names contain what is typed.
export const topics = (find = '') => ({
  name: 'Topics', question: { ask: 'topics', find },
  draw: (view, rows) => [heading('Topics', [['Total', number(view.topics_all)], ['Partitions', number(view.partitions)]]),
    section('list', 'All topics', h('div', null, filter('topics', find, 'Filter by name')),
      rows.length === 0 ? h('p', { class: 'empty' }, view.topics_all ? 'No topic matches the filter.' : 'No topics are visible.')
        : table(['Topic', '>Partitions', '~>Under-replicated', '~>Offline', '>Records/s', '~Last 2 minutes'], rows.map(it => ({
          class: it.offline ? 'bad' : it.short ? 'late' : null,
          cells: [h('a', { href: link('topic', it.name) }, it.name), number(it.partitions), number(it.short), number(it.offline), number(it.rate), spark(it.rates)],
        })), 'names'),
      rows.length >= TOPICS_MAX && view.topics_all > rows.length && h('p', { class: 'note' }, `Showing the ${rows.length} busiest matches. Use the filter to find the others.`))],
});
