// The topics that this cluster copies from another one. The page is read-only.
import { duration, h, table } from './draw.js';
import { link } from './navigation.js';
import { badge, heading, list, numberOrDash } from './parts.js';

/** @import { Listing, Page } from './types.js' */
/**
 * @typedef {object} Row
 * @property {string} mirror
 * @property {string} topic
 * @property {'following' | 'stopped' | 'promoted'} state
 * @property {string | null} reason
 * @property {number | null} lag_records
 * @property {number | null} lag_ms
 * @property {string[]} notes
 */

/** A copier reports its progress about this often. */
const INTERVAL_MS = 5e3;

/** @param {Row} it */
function row(it) {
  const sign = it.state === 'stopped' ? 'no' : it.notes.length > 0 ? 'warn' : it.state === 'following' ? 'yes' : 'open';
  return [
    h('a', { href: link('topic', it.topic) }, it.topic), it.mirror, badge(sign, it.reason ? `${it.state} (${it.reason})` : it.state),
    numberOrDash(it.lag_records), it.lag_ms == null ? '–' : duration(it.lag_ms), it.notes.join('; '),
  ];
}

/** @returns {Page<Listing<Row>>} */
export const mirrors = (find = '') => ({
  name: 'Mirrors',
  question: { ask: 'mirrors', find },
  intervalMs: INTERVAL_MS,
  draw: (_, listing) => [
    heading('Mirrors', [['Topics', listing.total == null ? null : numberOrDash(listing.total)]],
      h('p', { class: 'note' }, 'A mirrored topic is read-only until it is promoted. It has every record that its source had as long ago as its age.')),
    list(listing, { route: 'mirrors', find, title: 'Mirrored topics', noun: 'topic', hint: 'Filter by topic, mirror or state', empty: ['The cluster has no mirror. Start one with ', h('code', null, 'janus mirror run'), '.'] },
      rows => table(['Topic', '~Mirror', 'State', '>Lag', '~>Age', '~Note'], rows.map(row), 'names')),
  ],
});
