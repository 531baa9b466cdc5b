// Consumer groups: their members, how far they are, and where they go on.
import { h, number, plural, section, table } from './draw.js';
import { link } from './cluster.js';
import { control } from './changes.js';
import { trend } from './topic.js';

export const groups = () => ({
  name: 'groups', question: { ask: 'groups' },
  draw: (_, all) => [h('div', { class: 'hero small' }, h('h1', null, all.length ? plural(all.length, 'consumer group') : 'No consumer group has committed offsets yet.')),
    all.length > 0 && section('all', 'Groups', table(['Group', 'State', '>Lag', '~>Records/s', '~Topics'], all.map(it => [h('a', { href: link('group', it.name) }, it.name), it.state.toLowerCase(), number(it.lag), number(it.rate), it.topics.join(', ')])))],
});

const partitions = names => names.join(', ') || 'none';

// Only a group of the consumer type has target assignments, and can mix both protocols.
function members(group) {
  const isConsumer = group.type === 'consumer';
  const columns = ['Client', '~Host', 'Assigned partitions', ...isConsumer ? ['~Target partitions', '~Protocol'] : []];
  return table(columns, group.members.map(member => [
    member.client_id, member.host, partitions(member.partitions),
    ...isConsumer ? [partitions(member.target_partitions), member.protocol] : [],
  ]));
}

export const group = name => ({ name, question: { ask: 'group', name }, draw: (_, { group: it, pace }) => [
  h('div', { class: 'hero small' }, h('h1', null, `${it.members.length ? plural(it.members.length, 'active member') : 'No active members'}. Total lag: ${plural(it.lag, 'record')}.`),
    h('ul', { class: 'facts-row' }, h('li', null, 'State ', h('b', null, it.state.toLowerCase())), h('li', null, 'Type ', h('b', null, it.type)), h('li', null, 'Coordinator ', h('b', null, `broker ${it.coordinator}`)), pace?.growth != null && h('li', null, 'Lag ', h('b', null, trend({ ...pace, lag: it.lag }))))),
  it.members.length > 0 && section('members', 'Members', members(it)),
  section('offsets', 'Offsets', table(['Topic', '>Partition', '>Committed offset', '~>End offset', '>Lag'], it.offsets.map(at => [h('a', { href: link('topic', at.topic) }, at.topic), at.partition, at.committed == null ? '–' : number(at.committed), at.end == null ? '–' : number(at.end), at.lag == null ? '–' : number(at.lag)]))),
  section('reset', 'Reset offsets', control('reset', name, ...new Set(it.offsets.map(at => at.topic)))),
] });
