// The list of brokers, and one broker with its replicas and settings.
import { act, control } from './changes.js';
import { bytes, duration, h, number, plural, section, table } from './draw.js';
import { link } from './navigation.js';
import { badge, heading, healthNotices, notice } from './parts.js';
import { mayBreak, mayCut } from './talk.js';

/** @import { Broker, Page, View } from './types.js' */
/**
 * @typedef {object} Details
 * @property {{ topic: string, leads: number, follows: number, lacks: number, size_bytes: number | null }[]} topics
 * @property {number} topics_all
 * @property {number | null} disk_bytes
 * @property {string[]} offline_directories
 */

const FAULTS = {
  running: [['kill', 'Kill'], ['pause', 'Pause'], ['stop', 'Stop']],
  fenced: [['resume', 'Resume'], ['kill', 'Kill']],
  down: [['start', 'Start']],
};

/**
 * Client metadata omits a broker that is down and has no replicas. The health status has it.
 * @param {View} view
 * @returns {Broker[]}
 */
export function allBrokers(view) {
  const others = (view.status?.brokers ?? []).filter(it => view.brokers.every(known => known.id !== it.id));
  /** @type {Broker[]} */
  const rows = others.map(({ id, state }) => ({ id, state: state === 'down' || state === 'running' ? state : 'fenced', leads: 0, follows: 0, lacks: 0 }));
  return [...view.brokers, ...rows].sort((a, b) => a.id - b.id);
}

/** @type {(view: View, broker: Broker) => import('./types.js').Status['brokers'][number] | undefined} */
const statusOf = (view, broker) => view.status?.brokers.find(it => it.id === broker.id);

/** @type {(view: View, broker: Broker) => string} */
function address(view, broker) {
  const status = statusOf(view, broker);
  return broker.address ?? (status?.host ? `${status.host}:${status.port}` : '–');
}

/** @type {(view: View, broker: Broker) => HTMLElement} */
function state(view, broker) {
  if (broker.state === 'running') return statusOf(view, broker)?.contact === 'silent' ? badge('warn', 'not responding') : badge('yes', 'running');
  const since = broker.since_ms ? ` for ${duration(Math.floor((view.at_ms - broker.since_ms) / 1000) * 1000)}` : '';
  return badge('no', broker.state + since);
}

/** @param {Broker} broker */
function faults(broker) {
  const server = { role: 'broker', id: broker.id };
  const network = !mayCut || broker.state === 'down' ? [] : broker.cut_off ? [['heal', 'Reconnect']] : [['cut', 'Isolate']];
  return h('span', { class: 'does' }, [...network, ...FAULTS[broker.state]].map(([fault, word]) =>
    act(word, { change: 'fault', fault, server }, `${word} broker ${broker.id}`)));
}

/** @param {Broker} broker */
const growth = broker => broker.bytes_per_s == null ? '–' : `${bytes(broker.bytes_per_s)}/s`;

/**
 * The table of the overview, or with `addresses` that of the brokers' page.
 * @param {View} view
 * @param {{ addresses?: boolean }} [options]
 */
export function brokerTable(view, { addresses } = {}) {
  const all = allBrokers(view), actions = mayBreak && !addresses, racks = addresses && all.some(it => it.rack);
  const columns = ['Broker', 'State', addresses && '~Address', racks && '~Rack', '>Leaders', ...actions ? ['~>Followers', '~>Out of sync'] : ['>Followers', '>Out of sync'], '~>Growth', '~>Size', '~>Free space', actions && 'Actions'];
  return table(columns.filter(Boolean), all.map(it => ({
    class: it.state === 'running' ? null : 'bad',
    cells: [h('a', { href: link('broker', it.id) }, it.id), state(view, it), addresses && address(view, it), racks && (it.rack ?? '–'),
      number(it.leads), number(it.follows), number(it.lacks), growth(it), bytes(it.size_bytes), bytes(it.free_bytes), actions && faults(it)].filter(Boolean),
  })));
}

/** @returns {Page} */
export const brokers = () => ({
  name: 'Brokers',
  draw(view) {
    const all = allBrokers(view), running = all.filter(it => it.state === 'running');
    const isSizeKnown = all.length > 0 && all.every(it => it.size_bytes != null);
    return [
      heading('Brokers', [
        ['Running', all.length > 0 && `${running.length} of ${all.length}`],
        ['Partitions', all.length > 0 && number(view.partitions)],
        ['Size of all replicas', isSizeKnown && bytes(all.reduce((sum, it) => sum + (it.size_bytes ?? 0), 0))],
        ['Cluster ID', view.status?.cluster_id],
      ], healthNotices(view.status, ['cluster', 'brokers', 'disks', 'partitions'])),
      section('list', 'All brokers', all.length ? brokerTable(view, { addresses: true }) : h('p', { class: 'empty' }, 'No broker has responded yet.')),
    ];
  },
});

/** @param {Details} details */
function replicas({ topics, topics_all }) {
  if (!topics.length) return h('p', { class: 'empty' }, 'This broker has no replicas of any visible topic.');
  return [
    table(['Topic', '>Leaders', '~>Followers', '>Out of sync', '>Size'], topics.map(it => ({
      class: it.lacks ? 'late' : null,
      cells: [h('a', { href: link('topic', it.topic) }, it.topic), number(it.leads), number(it.follows), number(it.lacks), bytes(it.size_bytes)],
    })), 'names'),
    topics_all > topics.length && h('p', { class: 'note' }, `Showing ${topics.length} of ${plural(topics_all, 'topic')}: those out of sync, then the largest.`),
  ];
}

/**
 * @param {string} id
 * @returns {Page<Details>}
 */
export const broker = (id = '') => ({
  name: `Broker ${id}`,
  question: /^\d{1,10}$/.test(id) ? { ask: 'broker', id: Number(id) } : undefined,
  draw(view, details) {
    const it = allBrokers(view).find(known => String(known.id) === id);
    if (!it) return heading(`Broker ${id}`, [], h('div', { class: 'notices' }, notice('warn', 'The cluster does not report a broker with this ID.')));
    const free = it.free_bytes != null && bytes(it.free_bytes) + (details.disk_bytes == null ? '' : ` of ${bytes(details.disk_bytes)}`);
    return [
      heading(`Broker ${id}`, [
        ['State', state(view, it)], ['Address', address(view, it)], ['Rack', it.rack], ['Leaders', number(it.leads)], ['Followers', number(it.follows)],
        ['Size', it.size_bytes != null && bytes(it.size_bytes)], ['Free space', free],
      ], h('div', { class: 'notices' },
        details.offline_directories.map(path => notice('no', `The log directory ${path} is offline.`)),
        it.state === 'running' && it.size_bytes == null && notice('open', 'The broker has not reported its disk usage. This requires Describe on the cluster.'))),
      mayBreak && section('actions', 'Actions', faults(it)),
      section('replicas', 'Replicas', replicas(details)),
      section('configuration', 'Configuration',
        it.state === 'running' ? control('settings', 'broker', id) : notice('open', 'Only a running broker reports its configuration.')),
    ];
  },
});
