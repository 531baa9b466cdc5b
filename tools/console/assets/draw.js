// Elements, charts and numbers from data. Text is only ever set as text: records are strangers' words.

const SVG = 'http://www.w3.org/2000/svg';
const HANDLERS = ['onclick', 'onchange', 'oninput', 'onsubmit'];

// Control characters, and those that reorder a line or are invisible in it.
const UNSAFE = /[^\P{Cc}\t\n\r]|[\u200b\u202a-\u202e\u2066-\u2069\ufeff]/gu;
const visible = it => typeof it === 'string' ? it.replace(UNSAFE, character => `\\u{${character.charCodeAt(0).toString(16)}}`) : it;

function fill(element, properties, children) {
  for (const [name, value] of Object.entries(properties ?? {})) {
    if (value == null || value === false) continue;
    if (name.startsWith('on')) element[name] = value;
    else if (name === 'vars') for (const [key, it] of Object.entries(value)) element.style.setProperty('--' + key, it);
    else element.setAttribute(name, value === true ? '' : value);
  }
  element.append(...children.flat(Infinity).filter(it => it != null && it !== false && it !== '').map(visible));
  return element;
}
export const h = (tag, properties, ...children) => fill(document.createElement(tag), properties, children);
export const s = (tag, properties, ...children) => fill(document.createElementNS(SVG, tag), properties, children);

/// Makes one element like another, and touches only what differs: focus, selection and scrolling stay.
/// What has `data-keep` looks after itself.
export function morph(from, to) {
  if (from.nodeName !== to.nodeName || from.dataset?.keep !== to.dataset?.keep) return from.replaceWith(to);
  if (from.nodeType === Node.TEXT_NODE) { if (from.data !== to.data) from.data = to.data; return; }
  if (from.dataset?.keep != null) return;
  for (const { name } of [...from.attributes]) if (!to.hasAttribute(name) && name !== 'open') from.removeAttribute(name);
  // The policy of the page forbids the attribute `style`, not the property.
  for (const { name, value } of to.attributes) if (from.getAttribute(name) !== value) name === 'style' ? from.style.cssText = value : from.setAttribute(name, value);
  for (const name of HANDLERS) if (from[name] !== to[name]) from[name] = to[name];
  const [old, now] = [[...from.childNodes], [...to.childNodes]];
  now.forEach((child, index) => old[index] ? morph(old[index], child) : from.append(child));
  old.slice(now.length).forEach(child => child.remove());
}

// Numbers

export const number = value => Math.round(value).toLocaleString('en');
export function bytes(value) {
  if (value == null) return '–';
  let unit = 'B';
  for (const larger of ['kB', 'MB', 'GB', 'TB']) if (value >= 999.5) { value /= 1000; unit = larger; }
  return `${value < 9.95 && unit !== 'B' ? value.toFixed(1) : Math.round(value)}\u00a0${unit}`;
}
export function duration(ms) {
  if (ms < 1000) return `${Math.round(ms)}\u00a0ms`;
  if (ms < 10e3) return `${(ms / 1000).toFixed(1).replace('.0', '')}\u00a0s`;
  // Longer times are rounded down, as in the server's messages.
  if (ms < 120e3) return `${Math.floor(ms / 1000)}\u00a0s`;
  return ms < 7200e3 ? `${Math.floor(ms / 60e3)}\u00a0min` : ms < 172800e3 ? `${Math.floor(ms / 3600e3)}\u00a0h` : `${Math.round(ms / 86400e3)}\u00a0days`;
}
const two = value => String(value).padStart(2, '0');
export const clock = (ms, exact) => {
  const t = new Date(ms);
  return `${two(t.getHours())}:${two(t.getMinutes())}:${two(t.getSeconds())}` + (exact ? '.' + String(t.getMilliseconds()).padStart(3, '0') : '');
};
export const noun = (count, thing) => Math.round(count) === 1 ? thing : thing + 's';
export const plural = (count, thing) => `${number(count)} ${noun(count, thing)}`;

// Parts of a page

export const sign = id => s('svg', { viewBox: '-12 -12 24 24', 'aria-hidden': 'true' }, s('use', { href: '#' + id }));
export const section = (id, title, ...body) =>
  h('section', { id, 'aria-labelledby': id + '-h' }, h('h2', { id: id + '-h' }, title), h('div', { class: 'body' }, body));
export const figure = (caption, note, body) => h('figure', null, h('figcaption', null, h('b', null, caption), ' ', h('span', null, note)), body);

/// A table. Names of columns that begin with `>` stand to the right; with `~`, they go when there is no room.
/// A row is a list of cells, or { class, cells }.
export function table(columns, rows, kind) {
  const look = columns.map(it => [it.includes('~') && 'wide', it.includes('>') && 'r'].filter(Boolean).join(' ') || null);
  const cell = (content, index) => index === 0 ? h('th', { scope: 'row', class: look[0] }, content)
    : h('td', { class: content === '0' && look[index]?.includes('r') ? look[index] + ' z' : look[index] }, content);
  const row = it => h('tr', { class: it.class }, (it.cells ?? it).map(cell));
  const head = columns.map((it, index) => h('th', { scope: 'col', class: look[index] }, it.replace(/^[~>]+/, '')));
  return h('div', { class: 'scroll' }, h('table', { class: kind }, h('thead', null, h('tr', null, head)), h('tbody', null, rows.map(row))));
}

export async function copy(button, text) {
  const was = button.textContent;
  try { await navigator.clipboard.writeText(text); button.textContent = 'Copied'; } catch { button.textContent = 'Copy failed'; }
  setTimeout(() => button.textContent = was, 1600);
}
/// What one would type in a terminal for the same.
export const command = line => h('pre', { class: 'cmd' }, line, h('button', { type: 'button', onclick: event => copy(event.currentTarget, line) }, 'Copy'));

// Charts. The svg is the plot area itself: x in per cent, y in pixels, so that type never shrinks.

const text = (x, y, content, kind, dx) => s('text', { x, y, dx, class: kind }, content);
const path = (xs, ys) => 'M' + xs.map((x, index) => `${x.toFixed(1)} ${ys[index].toFixed(1)}`).join('L');

/// The next round number above all values.
function ceiling(values) {
  const top = Math.max(10, ...values), power = 10 ** Math.floor(Math.log10(top));
  return [1, 2, 3, 4, 5, 6, 8, 10].find(it => it * power >= top) * power;
}

/// The name of a line, in the legend above its chart.
export const legend = (line, ...words) => h('span', { class: 'key' }, s('svg', { class: 'k43', width: 20, height: 8, 'aria-hidden': 'true' }, s('path', { class: `l ${line}`, d: 'M0 4H20' })), words);

/// Lines over two minutes. lines: [{ name, values, area }]; marks: [{ at, text }].
export function overTime(at, lines, marks, now, label) {
  const height = 110, row = 16, from = now - 120e3, x = t => Math.min(100, 100 * Math.max(0, t - from) / 120e3);
  // With a long poll interval, the series begin before the chart does.
  const first = Math.max(0, at.findLastIndex(t => t <= from));
  at = at.slice(first); lines = lines.map(it => ({ ...it, values: it.values.slice(first) }));
  const top = ceiling(lines.flatMap(it => it.values)), y = value => height - value / top * height;
  const ticks = [0, top / 2, top].map(value => [
    s('line', { x1: 0, x2: '100%', y1: y(value), y2: y(value), class: value ? 'grid' : 'base' }),
    text('100%', y(value) + 4, number(value), null, 8)]);
  // Each label has its own row, so none overlap at any width. Labels point to the middle, with the outermost on top.
  const events = marks.filter(it => it.at > from).map(it => ({ text: it.text, x: x(it.at) })).sort((a, b) => Math.abs(a.x - 50) - Math.abs(b.x - 50))
    .map((it, index) => ({ ...it, y: -10 - index * row }));
  return h('div', { class: 'plot over', vars: { labels: `${Math.max(1, events.length) * row}px` } }, s('svg', { height, role: 'img', 'aria-label': label, class: 'k43' }, ticks,
    text('0', height + 17, '2 minutes ago'), text('50%', height + 17, '1 minute ago', 'm wide'), text('100%', height + 17, 'now', 'e'),
    s('svg', { viewBox: `0 0 1000 ${height}`, width: '100%', height, preserveAspectRatio: 'none' }, lines.filter(it => it.values.length > 1).map(it => {
      const d = path(at.map(t => 10 * x(t)), it.values.map(y));
      return [it.area && s('path', { class: 'a', d: `${d}L${10 * x(at.at(-1))} ${height}L${10 * x(at[0])} ${height}Z` }), s('path', { class: `l ${it.name}`, d })];
    })),
    events.map(it => s('line', { x1: `${it.x}%`, x2: `${it.x}%`, y1: it.y - 10, y2: height, class: 'fault' })),
    events.map(it => text(`${it.x}%`, it.y, it.text, 'ink halo' + (it.x > 50 ? ' e' : ''), it.x > 50 ? -5 : 5))));
}

/// A small line without axes.
export function spark(values) {
  const top = Math.max(1, ...values), last = Math.max(1, values.length - 1);
  const d = values.length > 1 ? path(values.map((_, index) => 120 * index / last), values.map(it => 19 - it / top * 17)) : 'M0 19L120 19';
  return s('svg', { class: 'spark k43', viewBox: '0 0 120 20', preserveAspectRatio: 'none', 'aria-hidden': 'true' },
    s('path', { class: 'a', d: d + 'L120 20L0 20Z' }), s('path', { class: 'l', d }));
}

const REPLICA = { L: 'is the leader', N: 'became the leader in the last failover', F: 'is an in-sync follower', B: 'is out of sync', G: 'is offline' };
/// One replica: full leads, with a dot newly, open follows, a dash is behind or missing.
export function replica(letter, x, width, y, height, tip) {
  const title = s('title', null, tip + REPLICA[letter]), middle = y + height / 2;
  const unit = typeof x === 'string' ? '%' : '', at = parseFloat(x), wide = parseFloat(width);
  if (letter === '.') return null;
  if (letter === 'G' || letter === 'B') return s('line', { x1: x, x2: at + wide + unit, y1: middle, y2: middle, class: letter === 'G' ? 'gone' : 'lag' }, title);
  if (letter === 'F') return s('rect', { x, width, y: y + .5, height: height - 1, class: 'open' }, title);
  return [s('rect', { x, width, y, height, class: 'box' }, title), letter === 'N' && s('circle', { cx: at + wide / 2 + unit, cy: middle, r: 2.2, class: 'dotin' })];
}
