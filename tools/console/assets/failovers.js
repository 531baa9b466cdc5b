// The steps of the latest failover, and the page that replays the recent ones.
import { mountReplay } from '../../style/replay.js';
import { clock, duration, h, section, table } from './draw.js';
import { link } from './navigation.js';
import { heading, notice } from './parts.js';
import { ask } from './talk.js';

/** @import { Page, View } from './types.js' */

/** @param {View} view */
export const failoverSteps = view => [
  h('ol', { class: view.failover.length > 5 ? 'steps six' : 'steps' },
    view.failover.map(it => h('li', { class: it.waits && 'waits' }, h('b', null, duration(it.after_ms)), it.text))),
  view.failover_id != null && h('p', { class: 'note' }, h('a', { href: link('failovers', view.failover_id) }, 'Replay this failover')),
];

/**
 * @param {string} [id] The failover to replay. By default, the latest.
 * @returns {Page}
 */
export const failovers = id => ({
  name: id ? `Failover ${id}` : 'Failovers',
  draw(view) {
    const shown = view.failovers.find(it => !id || String(it.id) === id);
    const rows = view.failovers.map(it => [clock(it.began_ms, true),
      it === shown ? h('b', null, it.title) : h('a', { href: link('failovers', it.id) }, it.title), it.is_planned ? 'yes' : 'no', duration(it.duration_ms)]);
    return [heading('Failovers', []),
      section('list', 'Recent', rows.length ? table(['Began', 'Outage', '~Planned', '>Took'], rows, 'events')
        : h('p', { class: 'empty' }, 'No failover was found. This page needs Describe on the cluster, and servers that keep a history of their events.'),
      id && !shown && h('p', { class: 'note' }, 'The console no longer has this failover.')),
      shown && section('replay', 'Replay', h('div', { 'data-keep': `replay/${shown.id}/${shown.revision}` }))];
  },
});

/**
 * @param {HTMLElement} part
 * @param {string} id
 */
export async function replay(part, id) {
  part.append(h('p', { 'aria-busy': 'true' }, 'Loading…'));
  try {
    const { title, began_unix_ms, story } = await ask({ ask: 'failover', id: Number(id) });
    mountReplay(part, [{ title, detail: `at ${clock(began_unix_ms)}`, className: '', story }]);
  } catch (error) {
    part.replaceChildren(notice('warn', h('b', null, 'Request failed: '), /** @type {Error} */ (error).message));
  }
}
