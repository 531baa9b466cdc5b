// Transactional IDs, and the search for hanging transactions.
import { control } from './changes.js';
import { clock, command, duration, h, number, plural, section, table } from './draw.js';
import { link } from './navigation.js';
import { badge, gaps, heading, list, notice, quote, some, total } from './parts.js';
import { ask } from './talk.js';

/** @import { Listing, Page } from './types.js' */
/**
 * @typedef {object} Row
 * @property {string} transactional_id
 * @property {string} state
 * @property {number} coordinator
 * @property {number} producer_id
 * @property {number | null} producer_epoch
 * @property {number | null} timeout_ms
 * @property {number | null} start_time_ms
 * @property {string[]} partitions
 * @property {number} partitions_all
 */
/** @typedef {{ topic: string, partition: number, start_offset: number, producer_id: number, last_timestamp_ms: number }} Hanging */

/** @type {(it: Row, nowMs: number) => object} */
function row(it, nowMs) {
  const ageMs = it.start_time_ms == null ? null : Math.max(0, nowMs - it.start_time_ms);
  const isOverdue = ageMs != null && it.timeout_ms != null && ageMs > it.timeout_ms;
  return {
    class: isOverdue ? 'late' : null,
    cells: [
      it.transactional_id, badge(isOverdue ? 'warn' : /^(Ongoing|Prepare)/.test(it.state) ? 'yes' : 'open', it.state),
      some(it.partitions.map(name => h('span', { class: 'whole' }, name)), it.partitions_all), it.producer_id, it.producer_epoch ?? '–', it.coordinator,
      it.timeout_ms == null ? '–' : duration(it.timeout_ms), ageMs == null ? '–' : duration(ageMs),
    ],
  };
}

/** @returns {Page<Listing<Row> & { open: number }>} */
export const transactions = (find = '') => ({
  name: 'Transactions',
  question: { ask: 'transactions', find },
  draw: (_, listing) => [
    heading('Transactions', [['Transactional IDs', total(listing)], ['Open', listing.total != null && total({ ...listing, total: listing.open })]]),
    list(listing, { route: 'transactions', find, title: 'Transactional IDs', noun: 'transactional ID', hint: 'Filter by ID, state or producer', empty: 'The cluster has no transactional IDs.' },
      rows => table(['Transactional ID', 'State', '~Partitions', '~>Producer', '~>Epoch', '~>Coordinator', '~>Timeout', '>Open for'], rows.map(it => row(it, listing.at_ms)), 'names')),
    section('hanging', 'Hanging transactions', control('hanging')),
  ],
});

/** @param {Listing<Hanging>} listing */
function hangingResult(listing) {
  const [first] = listing.rows;
  return [
    h('p', null, h('b', null, `Found ${plural(listing.matched, 'hanging transaction')}`), ` at ${clock(listing.at_ms)}.`, listing.matched > listing.rows.length && ` Showing the first ${listing.rows.length}.`),
    gaps(listing),
    ...first ? [
      table(['Topic', '>Partition', '>Start offset', '~>Producer', '>Idle for'], listing.rows.map(it => [
        h('a', { href: link('topic', it.topic, it.partition, it.start_offset) }, it.topic), it.partition, number(it.start_offset), it.producer_id,
        it.last_timestamp_ms < 0 ? '–' : duration(Math.max(0, listing.at_ms - it.last_timestamp_ms)),
      ]), 'names'),
      h('div', { class: 'say' }, h('h3', null, 'To abort the first one'),
        command(`janus transactions abort --topic ${quote(first.topic)} --partition ${first.partition} --start-offset ${first.start_offset}`)),
    ] : [],
  ];
}

/**
 * Fills `root` with the button that starts the search, and with its result.
 * @param {HTMLElement} root
 */
export function hanging(root) {
  const result = h('div', { class: 'body', role: 'status' }), button = h('button', { type: 'button' }, 'Search all partitions');
  button.onclick = async () => {
    button.disabled = true;
    result.replaceChildren('Searching…');
    try {
      result.replaceChildren(...hangingResult(await ask({ ask: 'hanging_transactions' })));
    } catch (error) {
      result.replaceChildren(notice('warn', error instanceof Error && error.message));
    }
    button.disabled = false;
  };
  root.className = 'body';
  root.append(h('p', null, 'A hanging transaction is open in a partition but unknown to its coordinator. It never times out, and it blocks read_committed consumers.'), h('p', null, button), result);
}
