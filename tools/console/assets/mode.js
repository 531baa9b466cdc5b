// How the cluster keeps its own memory, and the switch to the other way while everything runs.
import { clock, command, duration, h, noun, number, section, sign, table } from './draw.js';
import { act } from './changes.js';
import { faults } from './controllers.js';
import { mayBreak } from './talk.js';

const NAMES = { raft: 'raft', zookeeper: 'ZooKeeper' };

export const mode = () => ({
  name: 'Mode', question: { ask: 'mode' }, quick: true,
  draw: (view, switching) => {
    const { mode: now, generation } = view.coordination, goesOn = switching && !switching.result && !switching.problem;
    const other = now === 'raft' ? 'zookeeper' : 'raft', done = switching?.result, last = view.failovers.find(it => it.kind === 'switch');
    const replay = last && !goesOn && section('replay', 'Last switch', h('div', { 'data-keep': `replay/${last.id}/${last.revision}` }));
    if (!now) return [h('div', { class: 'hero small' }, h('h1', null, 'This cluster does not report its coordination mode.'), h('p', null, 'For a Janus cluster, start the console with --secret-file to see and switch the mode.')),
      section('store', 'Store', h('div', { 'data-keep': 'store/unknown/serving' })), replay];
    const [kind, verdict, sentence] = goesOn ? ['runs', `Switching to ${NAMES[switching.to]}`, 'Clients can continue to write. The switch can be aborted until the commit point.']
      : switching?.problem ? ['warn', `The switch to ${NAMES[switching.to]} did not complete`, switching.problem]
      : done ? ['yes', `Switched from ${NAMES[done.from]} to ${NAMES[done.to]}`, done.freeze_ms == null ? 'No server was restarted.' : `Metadata writes paused for ${duration(done.freeze_ms)}. No server was restarted.`]
      : ['yes', `Mode ${NAMES[now]}`, now === 'raft' ? 'The controllers store metadata in their built-in Raft quorum.' : 'The controllers store metadata in a ZooKeeper ensemble.'];
    return [h('div', { class: 'hero small', 'aria-live': 'polite' }, h('p', { class: 'verdict' }, sign(kind), verdict), h('h1', null, sentence),
      h('ul', { class: 'facts-row' }, h('li', null, 'Current mode ', h('b', null, NAMES[now])), generation && h('li', null, 'Generation ', h('b', null, generation)), switching && h('li', null, 'Started ', h('b', null, clock(switching.began_ms))))),
    done && section('steps', 'Result', result(done)),
    section('store', 'Store', h('div', { 'data-keep': `store/${generation ?? 1}/${goesOn ? 'switching' : 'serving'}` }),
      goesOn && switching.status?.switch?.waits_for && h('p', { class: 'note' }, 'Waiting: ' + switching.status.switch.waits_for),
      mayBreak && view.status && controllers(view.status, now)),
    section('switch', 'Switch', mayBreak && h('p', null, goesOn ? act('Abort switch', { change: 'abort_switch' }) : act(`Switch to ${NAMES[other]}`, { change: 'switch_mode', to: other })), command(goesOn ? 'janus mode abort' : `janus mode switch --to ${other}`)),
    replay];
  },
});

const controllers = (status, mode) => [
  h('p', null, `Pause the active controller, and watch ${mode === 'raft' ? 'the others elect a leader in a higher term' : 'its session expire and /controller change hands'}.`),
  table(['Controller', 'Role', 'Actions'], status.controllers.map(it => [String(it.id), it.role, faults('controller', it)])),
];

const result = it => h('dl', { class: 'figures' }, [['Pause', it.freeze_ms == null ? '–' : duration(it.freeze_ms), 'in metadata writes'], ['Retried', number(it.queued), noun(it.queued, 'command')],
  ['Without a leader', number(it.leaderless_partitions), noun(it.leaderless_partitions, 'partition')], ['Copied', number(it.records_copied), noun(it.records_copied, 'metadata record')]].map(([name, value, words]) => h('div', null, h('dt', null, name), h('dd', { class: 'n' }, value), h('dd', null, words))));
