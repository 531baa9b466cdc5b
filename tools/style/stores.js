// The raft logs and the znodes, as the controllers' store events show them. The replay and the console share this.
//
// Reports inline this module into replay.js, so its top-level names must differ from those there.
// All strings come from servers or users, and are only ever inserted as text.

/** @typedef {{ type: string, bytes?: number, kinds?: [string, number][] }} EntryContent */
/** @typedef {{ operation: string, path: string, version: number | null, before: string | null, after: string | null }} ZnodeChange */
/** @typedef {{ path: string, version: number, session: string | null, value: string | null }} Znode */
/**
 * @typedef {object} StoreEvent Which fields it has depends on `event`: see common/recorder/src/store.rs.
 * @property {number} at_ms
 * @property {string} server
 * @property {string} event
 * @property {number} generation
 * @property {number} term
 * @property {number} index
 * @property {number} candidate
 * @property {boolean} is_leader_known
 * @property {EntryContent} content
 * @property {number} offset
 * @property {number} offset_version
 * @property {ZnodeChange[]} changes
 * @property {Znode[]} znodes
 * @property {number} omitted
 * @property {number} source_offset
 */
/** @typedef {{ name: string, vote?: StoreEvent, entries: StoreEvent[], committed?: number, isDiscarded?: boolean }} Voter */
/**
 * @typedef {object} Store
 * @property {number} generation
 * @property {string} mode `raft` or `ZooKeeper`.
 * @property {Map<string, Voter>} voters
 * @property {StoreEvent[]} transactions
 * @property {StoreEvent} [sessions] The latest read of the ephemeral znodes.
 * @property {Map<string, Znode>} deleted The ephemeral znodes of earlier reads that it lacks.
 * @property {StoreEvent} [copied]
 */

const COLUMNS_MAX = 7, TRANSACTIONS_SHOWN = 2, DELETED_SHOWN = 3, FIELDS_SHOWN = 4, TERM_COLORS = 4;

/** @type {(tag: string, className: string, ...children: (Node | string | false | undefined)[]) => HTMLElement} */
function part(tag, className, ...children) {
  const node = document.createElement(tag);
  if (className) node.className = className;
  node.append(...children.flatMap(it => it ? [it] : []));
  return node;
}
/** @type {(count: number, noun: string) => string} */
const counted = (count, noun) => `${count} ${noun}${count === 1 ? '' : 's'}`;

/**
 * The state at `ms` of each store that `events` mention, the oldest generation first.
 * @param {StoreEvent[]} events In chronological order.
 * @param {number} ms
 * @returns {Store[]}
 */
export function storesAt(events, ms) {
  /** @type {Map<number, Store>} */
  const stores = new Map();
  for (const { event, generation } of events.filter(it => /^(raft|znodes)_/.test(it.event))) {
    const mode = event.startsWith('raft') ? 'raft' : 'ZooKeeper';
    if (!stores.has(generation)) stores.set(generation, { generation, mode, voters: new Map(), transactions: [], deleted: new Map() });
  }
  for (const it of events.filter(it => it.at_ms <= ms)) {
    const store = stores.get(it.generation);
    if (it.event === 'discarded') stores.forEach(each => discardEvents(each, it.server));
    else if (!store) continue;
    else if (it.event === 'copied') store.copied = it;
    else if (it.event === 'znodes_written') store.transactions.push(it);
    else if (it.event === 'znodes_read') applySessions(store, it);
    else applyToVoter(store, it);
  }
  return [...stores.values()].sort((a, b) => a.generation - b.generation);
}

/** @type {(store: Store, server: string) => void} */
function discardEvents(store, server) {
  const voter = store.voters.get(server);
  if (voter) Object.assign(voter, { entries: [], committed: undefined, isDiscarded: true });
  if (store.transactions.at(-1)?.server === server) store.transactions = [];
}

/** @type {(store: Store, read: StoreEvent) => void} */
function applySessions(store, read) {
  for (const it of store.sessions?.znodes ?? []) if (it.session) store.deleted.set(`${it.path} ${it.session}`, it);
  for (const it of read.znodes) store.deleted.delete(`${it.path} ${it.session}`);
  store.sessions = read;
}

/** @type {(store: Store, event: StoreEvent) => void} */
function applyToVoter({ voters }, it) {
  const voter = voters.get(it.server) ?? { name: it.server, entries: [] };
  voters.set(it.server, voter);
  if (it.event === 'raft_vote') voter.vote = it;
  else if (it.event === 'raft_committed') voter.committed = it.index;
  else voter.entries = voter.entries.filter(entry => entry.index < it.index).slice(-COLUMNS_MAX);
  if (it.event === 'raft_appended') voter.entries.push(it);
}

/**
 * @param {Store} store
 * @param {string} [status] What the store is doing, for its heading.
 * @param {Map<string, string>} [notes] Why a server's state is outdated, by its name.
 */
export function drawStore(store, status, notes) {
  const isRaft = store.mode === 'raft';
  const node = part('div', `store ${isRaft ? 'raft' : 'zk'}`,
    part('h4', '', isRaft ? 'Raft log' : 'Znodes in ZooKeeper', status && part('span', '', `: ${status}`)),
    ...isRaft ? drawLogs(store, notes) : [...drawSessions(store), ...drawTransactions(store)]);
  node.dataset.generation = String(store.generation);
  return node;
}

/** @type {(content: EntryContent) => string} */
function describeEntry({ type, bytes, kinds }) {
  if (type !== 'records') return type === 'empty' ? 'empty, with which a leader makes sure that the earlier entries are committed' : type;
  return kinds?.length ? kinds.map(([kind, count]) => counted(count, `${kind} record`)).join(', ') : `${bytes} bytes of records`;
}

/** @type {(voter: Voter) => string} */
function describeVote({ name, vote }) {
  if (!vote) return '';
  const isOwn = name === `controller ${vote.candidate}`;
  const role = vote.is_leader_known ? isOwn ? 'leader' : 'follower' : isOwn ? 'candidate' : `voted for ${vote.candidate}`;
  return `${role}, term ${vote.term}`;
}

/** A row per voter, and a column per index.
 * @type {(store: Store, notes?: Map<string, string>) => HTMLElement[]} */
function drawLogs(store, notes) {
  const voters = [...store.voters.values()].sort((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true }));
  const entries = voters.flatMap(it => it.entries).sort((a, b) => b.index - a.index || b.term - a.term);
  if (!entries.length) return [part('p', 'note', voters.length ? 'The entries of this time were not kept.' : 'No entries yet.')];
  // The end of a log that lags stays in view.
  const ends = voters.flatMap(it => it.entries.slice(-2)).sort((a, b) => b.index - a.index);
  const indexes = [...new Set([...ends, ...entries].map(it => it.index))].slice(0, COLUMNS_MAX).sort((a, b) => a - b);
  /** @type {(voter: Voter, index: number) => HTMLElement} */
  const cell = (voter, index) => {
    const entry = voter.entries.find(it => it.index === index), isCommitted = index <= (voter.committed ?? -1);
    if (!entry) return part('td', '', index < (voter.entries[0]?.index ?? 0) && '…');
    const box = part('span', `store-entry is-term-${entry.term % TERM_COLORS}${isCommitted ? ' is-committed' : ''}`, String(entry.term));
    box.title = `Entry ${index} of term ${entry.term}, ${isCommitted ? 'committed' : 'not known to be committed'}: ${describeEntry(entry.content)}`;
    box.dataset.index = String(index);
    return part('td', '', box);
  };
  const rows = voters.map(voter => part('tr', notes?.has(voter.name) ? 'is-outdated' : '',
    part('th', '', voter.name, part('small', '', describeVote(voter)), notes?.has(voter.name) && part('small', 'is-warning', notes.get(voter.name))),
    ...indexes.map(it => cell(voter, it)), part('td', 'store-commit', String(voter.committed ?? '–'))));
  // A long index is shown in full only once, so that the columns fit a phone.
  const titles = indexes.map((it, at) => it < 1000 || it - 1 !== indexes[at - 1] ? String(it) : `…${String(it).slice(-2)}`);
  const head = part('tr', '', part('th', '', 'Index'), ...titles.map(it => part('th', '', it)), part('th', '', 'Commit index'));
  const latest = entries.filter((it, at) => at === entries.findIndex(other => other.index === it.index && other.term === it.term)).slice(0, 2);
  return [part('table', 'store-log', part('thead', '', head), part('tbody', '', ...rows)),
    part('p', 'note', 'A box is an entry, and shows its term. It is filled once that voter knows that it is committed.'),
    part('ul', 'store-notes', ...voters.filter(it => notes?.get(it.name) !== 'down').flatMap(it => [...describeOldLeader(it, voters), ...describeLoneEntry(it, voters)]),
      ...latest.map(it => part('li', '', part('b', '', `Entry ${it.index}, term ${it.term}: `), describeEntry(it.content))))];
}

/** Says why a voter that still leads an earlier term cannot commit.
 * @type {(voter: Voter, voters: Voter[]) => HTMLElement[]} */
function describeOldLeader(voter, voters) {
  const newest = Math.max(...voters.map(it => it.vote?.is_leader_known ? it.vote.term : 0)), term = voter.vote?.term ?? newest;
  return term < newest && describeVote(voter).startsWith('leader') ? [part('li', 'is-warning', part('b', '', `The vote of ${voter.name} is still for itself, in term ${term}. `),
    `It cannot commit: that needs a majority of the voters, and a majority has moved on to term ${newest}.`)] : [];
}

/** Says why a voter's last entry is not committed, if no other voter has it.
 * @type {(voter: Voter, voters: Voter[]) => HTMLElement[]} */
function describeLoneEntry(voter, voters) {
  const last = voter.entries.at(-1), others = voters.filter(it => it !== voter);
  if (!last || last.index <= (voter.committed ?? Infinity) || !others.length) return [];
  const mayHaveIt = (/** @type {Voter} */ { entries }) => entries.some(it => it.index === last.index && it.term === last.term)
    || !entries.length || last.index < entries[0].index;
  return others.some(mayHaveIt) ? [] : [part('li', 'is-warning', part('b', '', `Entry ${last.index} of term ${last.term} is only on ${voter.name}. `),
    'A commit needs it on a majority of the voters.')];
}

/** The fields of a JSON value, with those of nested objects. Any other text is one field without a name.
 * @type {(json: string | null) => Map<string, string>} */
function fieldsOf(json) {
  /** @type {(value: unknown, name: string) => [string, string][]} */
  const flatten = (value, name) => value && typeof value === 'object' && !Array.isArray(value)
    ? Object.entries(value).flatMap(([key, it]) => flatten(it, name && name !== 'janus' ? `${name}.${key}` : key)) : [[name, JSON.stringify(value)]];
  try {
    return new Map(json === null ? [] : flatten(JSON.parse(json), ''));
  } catch {
    return new Map([['', String(json)]]);
  }
}

/** @type {(store: Store) => HTMLElement[]} */
function drawSessions({ sessions, deleted }) {
  if (!sessions) return [part('p', 'note', 'No controller has a session yet.')];
  /** @type {(znode: Znode, isDeleted: boolean) => HTMLElement} */
  const row = ({ path, version, session, value }, isDeleted) => {
    const fields = fieldsOf(value), holder = fields.get('brokerid');
    const shown = path === '/controller' && holder ? session ? `controller ${holder}` : 'blocks elections' : fields.get('');
    const node = part('tr', isDeleted ? 'is-deleted' : '', part('th', '', part(isDeleted ? 's' : 'span', '', path), shown && part('b', '', ` = ${shown}`)),
      part('td', '', isDeleted ? 'deleted' : String(version)), part('td', '', session ?? 'none: persistent'));
    node.title = value ?? '';
    node.dataset.path = path;
    return node;
  };
  const head = part('tr', '', ...['Znode', 'Version', 'Session that owns it'].map(it => part('th', '', it)));
  const gone = [...deleted.values()].slice(-DELETED_SHOWN);
  return [part('table', 'store-sessions', part('thead', '', head), part('tbody', '', ...sessions.znodes.map(it => row(it, false)), ...gone.map(it => row(it, true)))),
    ...sessions.omitted ? [part('p', 'note', `${counted(sessions.omitted, 'more session')} not shown.`)] : [],
    ...gone.length ? [part('p', 'note', 'ZooKeeper deletes the ephemeral znodes of a session that expires or is closed.')] : []];
}

/** The fields that differ, with their old and new values.
 * @type {(change: ZnodeChange) => string} */
function describeChange({ operation, before, after }) {
  if (after === null) return operation === 'delete' ? '' : 'The value is large or may be confidential, and was not recorded.';
  const [old, now] = [fieldsOf(before), fieldsOf(after)];
  if (!old.size) return after.length > 60 ? `${after.slice(0, 60)}…` : after;
  // The old value of a partition's state was recorded without this field.
  const names = [...new Set([...old.keys(), ...now.keys()])].filter(it => it !== 'controller_epoch' && old.get(it) !== now.get(it));
  const brief = (/** @type {string | undefined} */ it) => it === undefined ? 'none' : it.length > 40 ? `${it.slice(0, 40)}…` : it;
  return names.slice(0, FIELDS_SHOWN).map(it => `${it}: ${brief(old.get(it))} → ${brief(now.get(it))}`).join('; ') + (names.length > FIELDS_SHOWN ? '; …' : '');
}

/** @type {(store: Store) => HTMLElement[]} */
function drawTransactions({ transactions }) {
  /** @type {(change: ZnodeChange) => HTMLElement} */
  const item = change => {
    const { operation, path, version, after } = change;
    const what = operation === 'set' ? version === null ? 'set' : `version ${version - 1} → ${version}` : `${operation}d`;
    const node = part('li', '', part('b', '', path), ` ${what}`, part('small', '', describeChange(change)));
    node.title = after ?? '';
    node.dataset.path = path;
    return node;
  };
  const latest = transactions.filter(it => it.changes.length).slice(-TRANSACTIONS_SHOWN).reverse();
  // A long transaction fills the space alone.
  return latest.slice(0, latest.flatMap(it => it.changes).length > 4 ? 1 : undefined).map((it, index) => part('div', 'store-transaction',
    part('p', '', `${index ? 'Before that' : 'Last transaction'}: ${it.server} set /janus/offset to ${it.offset}, version ${it.offset_version}, and`),
    part('ul', 'store-notes', ...it.changes.map(item), it.omitted > 0 && part('li', '', counted(it.omitted, 'more znode')))));
}
