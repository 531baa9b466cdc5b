// The controllers and the ZooKeeper ensemble, from the same health status as `janus status`.
import { act } from './changes.js';
import { h, number, section, table } from './draw.js';
import { badge, heading, healthNotices, notice, numberOrDash } from './parts.js';
import { mayBreak } from './talk.js';

/** @import { Controller, Page, Sign, Status, ZooKeeperServer } from './types.js' */

/** @type {Record<string, string>} */
const MODES = { raft: 'raft', zookeeper: 'ZooKeeper' };
/** @type {Record<string, Sign>} */
const ROLES = { active: 'yes', standby: 'yes', leader: 'yes', follower: 'yes', observer: 'warn', down: 'no' };
const CONTACTS = { responding: 'responding', rejected: 'credentials rejected', refused: 'connection refused', silent: 'no response', unknown: 'not contacted' };

/**
 * @param {string} role
 * @param {Controller | ZooKeeperServer} server
 */
export function faults(role, { id, pid, contact }) {
  const choices = pid == null ? [['start', 'Start']] : contact === 'silent' ? [['resume', 'Resume'], ['kill', 'Kill']] : [['kill', 'Kill'], ['pause', 'Pause'], ['stop', 'Stop']];
  return h('span', { class: 'does' }, choices.map(([fault, word]) => act(word, { change: 'fault', fault, server: { role, id } }, `${word} ${role} ${id}`)));
}

/** @param {Controller | ZooKeeperServer} server */
const commonCells = server => [String(server.id), badge(ROLES[server.role] ?? 'open', server.role), server.endpoint || '–', CONTACTS[server.contact]];

/**
 * Without the secret the mode is unknown, but only the members of a quorum have a log.
 * @param {Pick<Status, 'controllers' | 'mode'>} status
 */
const hasQuorum = ({ controllers, mode }) => mode ? mode === 'raft' : controllers.some(it => it.log_end_offset != null);

/** @param {Status} status */
function controllerTable({ controller, controllers, mode }) {
  const hasLog = controllers.some(it => it.log_end_offset != null);
  const isQuorum = hasQuorum({ controllers, mode });
  const end = controllers.find(it => it.role === 'active')?.log_end_offset;
  /** @param {Controller} it */
  const membership = it => isQuorum ? it.voter : mode && controller ? it.member : null;
  /** @param {Controller} it */
  const log = ({ log_end_offset: offset }) => offset == null || offset < 0 ? ['–', '–'] : [number(offset), numberOrDash(end == null ? null : Math.max(0, end - offset))];
  // On a narrow screen, the buttons take the place of these columns.
  const optional = mayBreak ? '~' : '';
  const columns = ['Controller', 'Role', '~Address', '~Connection', optional + (isQuorum ? 'Voter' : 'Session'), ...hasLog ? ['~>Log end offset', `${optional}>Lag`] : [], ...mayBreak ? ['Actions'] : []];
  return table(columns, controllers.map(it => ({
    class: it.role === 'down' ? 'bad' : null,
    cells: [...commonCells(it), membership(it) == null ? '–' : membership(it) ? 'yes' : 'no', ...hasLog ? log(it) : [], ...mayBreak ? [faults('controller', it)] : []],
  })));
}

/**
 * @param {ZooKeeperServer[]} servers
 * @param {boolean} isLocal
 */
function ensembleTable(servers, isLocal) {
  const actions = mayBreak && isLocal;
  return table(['Server', 'Role', actions ? '~Address' : 'Address', '~Connection', ...actions ? ['Actions'] : []], servers.map(it => ({
    class: it.role === 'down' ? 'bad' : null,
    cells: [...commonCells(it), ...actions ? [faults('zookeeper', it)] : []],
  })));
}

/** @returns {Page} */
export const controllers = () => ({
  name: 'Controllers',
  draw({ status, headlines: [first] }) {
    if (!status) return heading('Controllers', [], h('div', { class: 'notices', 'aria-busy': first.sign === 'open' && 'true' }, notice(first.sign, `${first.verdict}. ${first.sentence}`)));
    const { mode, zookeeper, unused_zookeeper: unused } = status;
    const isChecked = status.controllers.length > 0 && status.unchecked.every(it => it.subject !== 'controllers');
    return [
      heading('Controllers', [
        ['Active', status.controller?.id ?? (isChecked ? 'none' : 'unknown')], ['Epoch', status.quorum && number(status.quorum.epoch)],
        ['Committed offset', status.controller != null && status.quorum?.committed_offset != null && number(status.quorum.committed_offset)],
        ['Mode', mode && h('a', { href: '#mode' }, MODES[mode] ?? mode)], ['Generation', status.generation],
      ], healthNotices(status, ['cluster', 'store', 'controllers', 'zookeeper'])),
      section('list', hasQuorum(status) ? 'Quorum' : 'All controllers',
        status.controllers.length ? controllerTable(status) : h('p', { class: 'empty' }, 'No server has described the controllers.')),
      zookeeper && section('ensemble', 'ZooKeeper ensemble', ensembleTable(zookeeper.servers, zookeeper.servers.some(it => it.pid != null)),
        h('p', { class: 'note' }, `Connect string: ${zookeeper.connect}`)),
      unused.length > 0 && section('unused', 'Unused ZooKeeper servers', ensembleTable(unused, true),
        h('p', { class: 'note' }, 'These local servers still run, but the cluster no longer stores its metadata there.')),
    ];
  },
});
