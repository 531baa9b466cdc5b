// What the pages have in common: headings, states, notices and filtered lists.
import { h, number, plural, section, sign } from './draw.js';
import { link } from './navigation.js';

/** @import { Content, Listing, Sign, Status } from './types.js' */

/** @type {Record<string, Sign>} */
const SIGNS = { healthy: 'open', degraded: 'warn', failing: 'no', denied: 'warn', disabled: 'open', failed: 'warn', filtered: 'open' };

/** @param {number | null | undefined} value */
export const numberOrDash = value => value == null ? '–' : number(value);

/** @param {string} text */
export const capitalize = text => (text.charAt(0).toUpperCase() + text.slice(1)).replace(/^Zookeeper/, 'ZooKeeper');

/** @param {string} text A word of a shell command. */
export const quote = text => /^[\w.:@/=+-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;

/**
 * The top of a page. Facts without a value are left out.
 * @param {Content} title
 * @param {[string, Content][]} facts
 * @param {...Content} rest
 */
export function heading(title, facts, ...rest) {
  const known = facts.filter(([, value]) => value != null && value !== false && value !== '');
  return h('div', { class: 'hero small' }, h('h1', null, title),
    known.length > 0 && h('ul', { class: 'facts-row' }, known.map(([name, value]) => h('li', null, name, ' ', h('b', null, value)))), rest);
}

/**
 * A word with a colored dot.
 * @param {Sign} kind
 * @param {string} text
 */
export const badge = (kind, text) => h('span', { class: `badge is-${kind}` }, text);

/**
 * A message of the server, with its commands in backticks shown as code.
 * @param {string} text
 */
export const prose = text => text.split(/`(janus [^`]+)`/).map((it, index) => index % 2 ? h('code', null, it) : it);

/**
 * @param {Sign} kind
 * @param {...Content} text
 */
export const notice = (kind, ...text) => h('div', { class: `notice is-${kind}` }, sign(kind), h('p', null, text.flat().map(it => typeof it === 'string' ? prose(it) : it)));

/**
 * The reasons of the health verdict, and what it does not cover, for some parts of the cluster.
 * @param {Status | null} status
 * @param {string[]} subjects
 */
export function healthNotices(status, subjects) {
  /** @type {(kind: Sign, summary: string, ...rest: (string | null)[]) => Content} */
  const show = (kind, summary, ...rest) =>
    notice(kind, h('b', null, capitalize(summary), '.'), rest.map(it => it && ` ${capitalize(it)}.`));
  return h('div', { class: 'notices' },
    status?.reasons.filter(it => subjects.includes(it.subject)).map(it => show(SIGNS[it.severity], it.summary, it.detail, it.advice)),
    status?.unchecked.filter(it => subjects.includes(it.subject)).map(it => show('open', it.summary, it.detail)));
}

/** @param {Listing<unknown>} listing */
export const gaps = listing => h('div', { class: 'notices' }, listing.gaps.map(it => notice(SIGNS[it.kind], it.message)));

/**
 * A search field whose text is part of the URL.
 * @param {string | string[]} route
 * @param {string} find
 * @param {string} label
 */
export function filter(route, find, label) {
  /** @param {{ target: HTMLInputElement }} event */
  const oninput = event => location.replace(link(...[route].flat(), event.target.value));
  return h('input', { type: 'search', id: 'filter', 'aria-label': label, placeholder: label, value: find, oninput });
}

/**
 * The size of a list for a heading. An incomplete list gives only a lower bound.
 * @param {Listing<unknown>} listing
 */
export const total = listing => listing.total == null ? null : (listing.gaps.some(it => ['failed', 'filtered'].includes(it.kind)) ? 'at least ' : '') + number(listing.total);

/**
 * A section with a filter and the matching rows. A list that could not be read shows only the reason.
 * @template Row
 * @param {Listing<Row>} listing
 * @param {{ route: string | string[], find: string, title: string, noun: string, hint: string, empty: Content }} page
 * @param {(rows: Row[]) => Content} draw
 */
export function list(listing, { route, find, title, noun, hint, empty }, draw) {
  const { rows, matched } = listing;
  const nothing = listing.total ? `No ${noun} matches the filter.` : listing.gaps.length ? `No ${noun}s are visible.` : empty;
  return section('list', title,
    h('div', { hidden: !listing.total && !find }, filter(route, find, hint)),
    gaps(listing),
    listing.total != null && (rows.length ? draw(rows) : h('p', { class: 'empty' }, nothing)),
    matched > rows.length && h('p', { class: 'note' }, `Showing the first ${number(rows.length)} of ${plural(matched, noun)}. Use the filter to find the others.`));
}

/**
 * The first items of a longer list, and the number of the others.
 * @param {Content[]} items
 * @param {number} count
 */
export const some = (items, count) => count === 0 ? '–'
  : [items.map((it, index) => index ? [', ', it] : it), count > items.length && ` and ${number(count - items.length)} more`];
