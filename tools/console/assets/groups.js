// The list of groups, and one group with its members and offsets.
import { control } from './changes.js';
import { h, number, plural, section, table } from './draw.js';
import { link } from './navigation.js';
import { badge, heading, list, notice, numberOrDash, some, total } from './parts.js';
import { trend } from './topic.js';

/** @import { Listing, Page } from './types.js' */
/** @typedef {{ name: string, state: string, type: string, coordinator: number, lag: number | null, rate: number | null, topics: string[], topics_all: number }} Row */
/** @typedef {{ id: string, client_id: string, host: string, instance_id: string | null, partitions: string[], target_partitions?: string[], protocol?: string }} Member */
/** @typedef {{ topic: string, partition: number, committed: number | null, end: number | null, lag: number | null, member: string | null }} Offset */
/** @typedef {{ state: string, type: string, protocol: string, coordinator: number, members: Member[], offsets: Offset[], lag: number }} Group */

const ROWS_MAX = 200, PARTITIONS_MAX = 12;

/** @param {string} name Such as `PreparingRebalance`. */
const state = name => badge(name === 'Stable' ? 'yes' : ['Empty', 'Dead', ''].includes(name) ? 'open' : 'warn', name.replace(/\B[A-Z]/g, ' $&').toLowerCase() || 'unknown');

/** @param {string} name */
const topicLink = name => h('a', { href: link('topic', name) }, name);

/** @returns {Page<Listing<Row>>} */
export const groups = (find = '') => ({
  name: 'Groups',
  question: { ask: 'group_list', find },
  draw: (_, listing) => [
    heading('Groups', [['Total', total(listing)]]),
    list(listing, { route: 'groups', find, title: 'All groups', noun: 'group', hint: 'Filter by name, state or type', empty: 'The cluster has no groups. A consumer creates its group when it joins.' },
      rows => table(['Group', 'State', '~Type', '~Topics', '~>Coordinator', '~>Records/s', '>Lag'], rows.map(it => [
        ['classic', 'consumer', 'share', 'streams'].includes(it.type) ? h('a', { href: link('group', it.name) }, it.name) : it.name,
        state(it.state), it.type, some(it.topics.map(topicLink), it.topics_all), it.coordinator, numberOrDash(it.rate), numberOrDash(it.lag),
      ]), 'names')),
  ],
});

/** @param {string[]} names */
const partitions = names => some(names.slice(0, PARTITIONS_MAX).map(it => h('span', { class: 'whole' }, it)), names.length);

/** @param {Group} group */
function members({ type, members }) {
  // Only these types have target assignments. A consumer group can mix two protocols.
  const hasTargets = ['consumer', 'streams'].includes(type);
  return [
    table(['Client', '~Host', 'Assigned partitions', ...hasTargets ? ['~Target partitions', '~Protocol'] : []], members.slice(0, ROWS_MAX).map(it => [
      h('span', { title: it.id }, it.client_id || it.id, it.instance_id && h('small', null, `instance ${it.instance_id}`)), it.host, partitions(it.partitions),
      ...hasTargets ? [partitions(it.target_partitions ?? []), it.protocol] : [],
    ]), 'names'),
    members.length > ROWS_MAX && h('p', { class: 'note' }, `Showing the first ${ROWS_MAX} of ${plural(members.length, 'member')}.`),
  ];
}

/** @param {Group} group */
function offsets({ offsets, members, type }) {
  if (!offsets.length) return h('p', { class: 'empty' }, 'This group has no offsets in any visible topic.');
  const isCut = offsets.length > ROWS_MAX, clients = new Map(members.map(it => [it.id, it.client_id]));
  const shown = isCut ? [...offsets].sort((a, b) => (b.lag ?? 0) - (a.lag ?? 0)).slice(0, ROWS_MAX) : offsets;
  return [
    table(['Topic', '>Partition', '~Client', type === 'share' ? '>Start offset' : '>Committed offset', '~>End offset', '>Lag'], shown.map(it => [
      topicLink(it.topic), it.partition, clients.get(it.member ?? '') ?? '–', numberOrDash(it.committed), numberOrDash(it.end), numberOrDash(it.lag),
    ]), 'names'),
    isCut && h('p', { class: 'note' }, `Showing the ${ROWS_MAX} of ${plural(offsets.length, 'partition')} with the largest lag.`),
  ];
}

/** @returns {Page<{ group: Group, pace: object | null }>} */
export const group = (name = '') => ({
  name: `Group ${name}`,
  question: { ask: 'group', name },
  draw(_, { group: it, pace }) {
    const unknown = it.offsets.filter(at => at.committed != null && at.end == null).length;
    const lag = it.offsets.some(at => at.lag != null) ? (unknown ? 'at least ' : '') + plural(it.lag, 'record') : 'unknown';
    const topics = new Set(it.offsets.map(at => at.topic));
    return [
      heading(`Group ${name}`, [
        ['State', state(it.state)], ['Type', it.type], ['Assignor', it.protocol], ['Coordinator', h('a', { href: link('broker', it.coordinator) }, `broker ${it.coordinator}`)],
        ['Members', number(it.members.length)], ['Lag', lag], ['Trend', pace && trend({ ...pace, lag: it.lag })],
      ], h('div', { class: 'notices' }, unknown > 0 && notice('warn', `Cannot read the end offset of ${plural(unknown, 'partition')}, so the lag is incomplete.`))),
      section('members', 'Members', it.members.length ? members(it) : h('p', { class: 'empty' }, 'This group has no active members.')),
      section('offsets', 'Offsets', offsets(it)),
      topics.size > 0 && section('reset', 'Reset offsets', control('reset', name, ...topics)),
    ];
  },
});
