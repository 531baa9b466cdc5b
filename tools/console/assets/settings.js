// The configuration of a topic or broker.
import { h, morph, number, plural, table } from './draw.js';
import { notice } from './parts.js';
import { ask } from './talk.js';

/** @typedef {{ name: string, value: string | null, set_by: string | null, default: string | null, sensitive: boolean }} Setting */

/** @type {[number, string][]} */
const DURATIONS = [[864e5, 'day'], [36e5, 'hour'], [6e4, 'minute'], [1e3, 'second']];
/** @type {[number, string][]} */
const SIZES = [[2 ** 30, 'GiB'], [2 ** 20, 'MiB'], [2 ** 10, 'KiB']];
const LONG_MAX = '9223372036854775807';
/** In other settings, -1 selects a default. */
const UNLIMITED_IF_NEGATIVE = /^(log\.)?retention\.(ms|bytes)$/;

/**
 * The exact value, and the same in a larger unit if that needs no rounding.
 * @param {string} name
 * @param {string | null} value
 */
function describe(name, value) {
  if (!value) return '–';
  const amount = Number(value), isDuration = name.endsWith('.ms');
  const unit = (isDuration ? DURATIONS : name.endsWith('.bytes') ? SIZES : []).find(([size]) => amount >= size && amount % size === 0);
  if (value === LONG_MAX || (value === '-1' && UNLIMITED_IF_NEGATIVE.test(name))) return [value, h('small', null, 'no limit')];
  if (!unit || !Number.isSafeInteger(amount)) return value.split(/(?<=,)/).map(part => [part, h('wbr')]);
  return [value, h('small', null, isDuration ? plural(amount / unit[0], unit[1]) : `${number(amount / unit[0])} ${unit[1]}`)];
}

/**
 * @param {Setting[]} all
 * @param {string} find
 */
function tables(all, find) {
  /** @param {Setting} it */
  const cells = it => [it.name.split(/(?<=\.)/).map(part => [part, h('wbr')]), it.sensitive ? h('span', { class: 'z' }, 'hidden') : describe(it.name, it.value)];
  /** @param {Setting[]} rows */
  const detailed = rows => table(['Setting', 'Value', '~Source', '~Default'], rows.map(it => [...cells(it), it.set_by ?? 'default', describe(it.name, it.default)]), 'settings');
  if (find) {
    const found = all.filter(it => it.name.toLowerCase().includes(find));
    return found.length ? detailed(found) : h('p', { class: 'empty' }, 'No setting matches the filter.');
  }
  const overrides = all.filter(it => it.set_by), defaults = all.filter(it => !it.set_by);
  return [overrides.length ? detailed(overrides) : h('p', null, 'Every setting has its default value.'),
    h('details', null, h('summary', null, `Default settings (${defaults.length})`), table(['Setting', 'Value'], defaults.map(cells), 'settings'))];
}

/**
 * Fills `root`, and reloads it after every change that is made on the page.
 * @param {HTMLElement} root
 * @param {string} kind `topic` or `broker`
 * @param {string} name
 */
export function settings(root, kind, name) {
  const question = kind === 'broker' ? { ask: 'broker_config', id: Number(name) } : { ask: 'config', topic: name };
  const find = h('input', { type: 'search', 'aria-label': 'Filter settings', placeholder: 'Filter settings', hidden: true });
  const body = h('div', { class: 'body' }, h('p', { 'aria-busy': 'true' }, 'Loading…'));
  /** @type {Setting[]} */
  let all = [];
  const draw = () => morph(body, h('div', { class: 'body' }, tables(all, find.value.trim().toLowerCase())));
  async function load() {
    if (!root.isConnected) return removeEventListener('clusterchange', load);
    try {
      all = await ask(question);
      find.hidden = false;
      draw();
    } catch (error) {
      find.hidden = true;
      body.replaceChildren(notice('warn', error instanceof Error && error.message), h('p', null, h('button', { type: 'button', onclick: load }, 'Try again')));
    }
  }
  find.oninput = draw;
  addEventListener('clusterchange', load);
  root.className = 'body';
  root.append(find, body);
  load();
}
