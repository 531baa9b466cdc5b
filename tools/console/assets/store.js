// The parts of the Mode page that follow the controllers' events: the live store, and the steps of a running switch.
import { drawStore, storesAt } from '../../style/stores.js';
import { h, morph } from './draw.js';
import { notice } from './parts.js';
import { ask } from './talk.js';

/** @import { StoreEvent } from '../../style/stores.js' */
/** @typedef {{ events: StoreEvent[], unread: [string, string][], switch_steps: [number, string][], generation: number | null }} StoreView */

const INTERVAL_MS = 1000, SWITCH_INTERVAL_MS = 200;
/** The event that begins each step of a switch, its name, and what happens in it. */
const STEPS = [
  ['planned', 'Plan', 'The controllers open the target store.'],
  ['copying', 'Copy', 'Its leader copies the metadata.'],
  ['copied', 'Catch up', 'The copy follows new changes.'],
  ['frozen', 'Freeze', 'Metadata changes wait.'],
  ['left', 'Commit point', 'The old store accepts no more writes.'],
  ['serving', 'Serve', 'The brokers find the new controller.'],
];

/** @type {(view: StoreView, generation: number) => HTMLElement} */
function switchSteps({ switch_steps }, generation) {
  // An aborted switch leaves steps of the same generation, and a freeze that times out is undone.
  const names = switch_steps.filter(it => it[0] > generation).map(it => it[1] === 'unfrozen' ? 'copied' : it[1]);
  const current = STEPS.findIndex(it => it[0] === names.at(-1));
  return h('ol', { class: 'steps six' }, STEPS.map(([, name, words], index) =>
    h('li', { class: index === current ? 'runs' : index > current && 'comes' }, h('b', null, name), words)));
}

/**
 * Keeps `part` current for as long as it is on the page.
 * @param {HTMLElement} part
 * @param {string} generation That of the store in use, or `unknown`.
 * @param {string} state `switching` while a switch runs.
 */
export async function store(part, generation, state) {
  const isSwitching = state === 'switching';
  let hasTarget = false;
  /** The last events of each controller, which stay on the page while it does not respond.
   * @type {Map<string, StoreEvent[]>} */
  const known = new Map();
  part.append(h('div', null, h('p', { 'aria-busy': 'true' }, 'Loading…')));
  const show = (/** @type {unknown[]} */ ...content) => morph(part.firstChild, h('div', { class: 'body' }, content));
  for (; part.isConnected; await new Promise(resolve => setTimeout(resolve, isSwitching ? SWITCH_INTERVAL_MS : INTERVAL_MS))) {
    if (document.hidden) continue;
    try {
      /** @type {StoreView} */
      const view = await ask({ ask: 'store', is_switching: isSwitching || hasTarget }), now = Date.now();
      const inUse = Number(generation) || view.generation || 1;
      const silent = new Map(view.unread.map(([server]) => [server, 'does not respond']));
      for (const server of known.keys()) if (!silent.has(server)) known.delete(server);
      for (const it of view.events) known.set(it.server, [...known.get(it.server) ?? [], { ...it, at_ms: now + it.at_ms }]);
      const stores = storesAt([...known.values()].flat().sort((a, b) => a.at_ms - b.at_ms), Infinity);
      // The target of an aborted switch keeps its events.
      const step = view.switch_steps.filter(it => it[0] > inUse).pop()?.[1], runs = isSwitching || step && step !== 'aborted';
      hasTarget = stores.some(it => it.generation > inUse);
      const shown = stores.filter(it => it.generation === inUse || it.generation > inUse && runs);
      const status = (/** @type {typeof shown[0]} */ it) => shown.length < 2 ? undefined : it.generation === inUse ? 'the source'
        : `the target${it.copied ? `, which has copied up to offset ${it.copied.source_offset}` : ''}`;
      show((isSwitching || shown.length > 1) && switchSteps(view, inUse), h('div', { class: 'stores' }, shown.map(it => drawStore(it, status(it), silent))),
        !shown.length && h('p', { class: 'empty' }, 'No controller has reported its store.'),
        view.unread.map(([server, why]) => h('p', { class: 'note' }, `The events of ${server} are missing: ${why}.`)));
    } catch (error) {
      const { message } = /** @type {Error} */ (error);
      show(notice('warn', h('b', null, 'Request failed: '), message));
      // Every denied request adds a line to the audit log.
      if (message.includes('needs Describe')) return;
    }
  }
}
