// The replay of an outage or a mode switch, shared by the lab's reports, `janus explain` and the console.
//
// A panel has a lane per server, and a column per step. Steps last from microseconds to many seconds, so the time
// scale is piecewise: every step gets a readable width, and a bar above the columns shows their real shares.
// All strings come from servers or users, and are only ever inserted as text.
import { drawStore, storesAt } from './stores.js';

/** @typedef {{ at_ms: number, role: string, label: string }} Role A role lasts until the next one. */
/**
 * @typedef {object} Lane
 * @property {string} name
 * @property {Role[]} roles
 * @property {[number, number, string][]} faults Start, end and description.
 * @property {[number, string][]} events
 * @property {number[]} heartbeats
 * @property {[number, boolean, number, number, number][]} replica Time, is leader, epoch, log end and high watermark.
 */
/** @typedef {{ kind: string, from: string, to: string, from_ms: number, to_ms: number, label: string, is_lost: boolean }} Arrow */
/**
 * @typedef {object} Step
 * @property {string} phase
 * @property {string} name
 * @property {number} from_ms
 * @property {number} to_ms
 * @property {string} lane
 * @property {string} sentence
 * @property {string | null} bounded_by
 * @property {boolean} is_lead_in Whether clients were still served during this step.
 */
/**
 * @typedef {object} Story Times are in milliseconds since `origin`, and may be negative.
 * @property {string} origin
 * @property {[number, number]} outage_ms
 * @property {[number, number]} span_ms
 * @property {Lane[]} lanes
 * @property {Arrow[]} arrows
 * @property {Step[]} steps
 * @property {string[]} missing
 * @property {import('./stores.js').StoreEvent[]} store
 * @property {string[] | null} switch For a mode switch, what clients measured meanwhile.
 */
/** @typedef {{ title: string, detail: string, className: string, story: Story }} Panel */
/**
 * @typedef {object} Scale Maps time to pixels, linearly between knots. A position counts knots, so that it survives
 * a resize and can point at a step of no length: 2.5 is halfway between knots 2 and 3.
 * @property {number[]} times
 * @property {number[]} xs
 * @property {number} first The knot at which the first step begins.
 * @property {number} left
 * @property {number} right
 * @property {(ms: number) => number} x
 */
/** @typedef {Record<string, string | number | boolean>} Attributes */
/** @typedef {Node | string | false} Child */

const ROLES = { leader: 'leads', follower: 'follows or stands by', candidate: 'candidate', fenced: 'fenced or waiting', down: 'down', unknown: 'unknown' };
const ARROWS = { vote_request: 'vote request', vote: 'vote', commit: 'commit', publish: 'new metadata', expiry: 'session expiry' };
/** What the old and the new store do in each step of a switch. */
const SWITCH_STATES = [['serves', 'is being opened'], ['serves', 'receives the copy'], ['serves', 'keeps up with the changes'],
  ['frozen, until the commit record', 'receives the last changes'], ['accepts no more writes', 'receives the commit record'], ['accepts no more writes', 'serves']];
/** How long playing spends on each step. */
const PLAY_STEP_MS = 2200;
const SLIDER_MAX = 1000;
/** Sizes in pixels: the column of lane names, a lane, the space below it, and a line of text. */
const GUTTER = 72, BAND = 26, GAP = 16, LINE = 12;
const FONT_PX = 11;

const ruler = /** @type {CanvasRenderingContext2D} */ (document.createElement('canvas').getContext('2d'));
let patterns = 0;

/**
 * Replaces the content of `root` with a replay of each panel's story.
 * @param {HTMLElement} root
 * @param {Panel[]} panels
 */
export function mountReplay(root, panels) {
  const list = html('div', { class: 'replay-panels' });
  root.replaceChildren(html('div', { class: 'replay' }, drawLegend(panels.map(it => it.story)), list));
  // A chart takes its width from the layout, which depends on the number of panels.
  const nodes = panels.map(it => list.appendChild(html('div', { class: `replay-panel ${it.className}${it.story.switch ? ' is-switch' : ''}` })));
  panels.forEach((panel, index) => mountPanel(nodes[index], panel));
}

/** @type {<T extends Element>(node: T, attributes: Attributes, children: Child[]) => T} */
function fill(node, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) if (value !== false) node.setAttribute(name, String(value));
  node.append(...children.filter(it => it !== false));
  return node;
}
/** @type {<K extends keyof HTMLElementTagNameMap>(tag: K, attributes: Attributes, ...children: Child[]) => HTMLElementTagNameMap[K]} */
const html = (tag, attributes, ...children) => fill(document.createElement(tag), attributes, children);
/** @type {(tag: string, attributes: Attributes, ...children: Child[]) => SVGElement} */
const svg = (tag, attributes, ...children) => fill(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes, children);
/** @type {(x: number, y: number, className: string, content: string) => SVGElement} */
const text = (x, y, className, content) => svg('text', { x, y, class: className }, content);
const tooltip = (/** @type {string} */ content) => svg('title', {}, content);
const widthOf = (/** @type {string} */ content) => ruler.measureText(content).width;
/** @type {(value: number, low: number, high: number) => number} */
const clamp = (value, low, high) => Math.max(low, Math.min(high, value));

/** @type {(content: string, width: number) => string} */
function shorten(content, width) {
  if (widthOf(content) <= width) return content;
  let kept = content.slice(0, 200);
  while (kept && widthOf(`${kept}…`) > width) kept = kept.slice(0, -1);
  return `${kept}…`;
}

/** A length of time, to about three digits. */
const duration = (/** @type {number} */ ms) => ms >= 999.5 ? `${(ms / 1000).toFixed(ms < 9995 ? 2 : 1)} s`
  : ms > 0 && ms < 0.05 ? '<0.1 ms' : `${Number(ms.toFixed(ms < 10 ? 1 : 0))} ms`;
/** A point in time, to the millisecond. */
const instant = (/** @type {number} */ ms) => (Math.abs(ms) >= 999.5 ? `${Number((ms / 1000).toFixed(3))} s`
  : `${Number(ms.toFixed(Math.abs(ms) < 10 ? 1 : 0))} ms`).replace('-', '−');
const lengthOf = (/** @type {Step} */ step) => step.to_ms - step.from_ms;
/** @type {(lane: Lane, ms: number) => Role | undefined} */
const roleAt = (lane, ms) => lane.roles.filter(it => it.at_ms <= ms).pop();

/** The piecewise linear function through the points (`from[i]`, `to[i]`). It is constant beyond them.
 * @type {(from: number[], to: number[], value: number) => number} */
function interpolate(from, to, value) {
  const next = from.findIndex(it => value <= it);
  if (next <= 0) return to[next === 0 ? 0 : to.length - 1];
  return to[next] - (to[next] - to[next - 1]) * (from[next] - value) / (from[next] - from[next - 1]);
}

/** The interval that holds the origin, the outage and all steps.
 * @type {(story: Story) => [number, number]} */
const extentOf = ({ steps, outage_ms }) =>
  [Math.min(0, outage_ms[0], steps[0]?.from_ms ?? 0), Math.max(0, outage_ms[1], steps.at(-1)?.to_ms ?? 0)];

/** @type {(story: Story, width: number, isWhole: boolean) => Scale} */
function makeScale(story, width, isWhole) {
  const { steps, span_ms } = story, [start, end] = extentOf(story), [left, right] = [GUTTER, width - 1];
  const margin = (/** @type {number} */ recorded) => Math.max(1, isWhole ? recorded : Math.min(recorded, Math.max(20, 0.15 * (end - start))));
  const inner = steps.length ? [steps[0].from_ms, ...steps.map(it => it.to_ms)] : [...story.outage_ms];
  const earlier = inner[0] - start > 1 ? [start] : [], later = end - inner[inner.length - 1] > 1 ? [end] : [];
  const core = [...earlier, ...inner, ...later];
  const times = [start - margin(start - span_ms[0]), ...core, end + margin(span_ms[1] - end)];
  // The margins hold the labels of the roles before and after. A long step gets up to three times a short one's width.
  const weights = core.slice(1).map((ms, index) => 1 + Math.min(2, Math.log10(1 + Math.max(0, ms - core[index]) / 30)));
  const total = weights.reduce((sum, it) => sum + it, 0), spare = right - left - LINE * weights.length;
  const before = clamp(0.5 * spare, 16, 92), after = clamp(0.15 * spare, 8, 92);
  const stretch = right - left - before - after, least = Math.min(LINE, stretch / weights.length);
  let xs = [left, left + before];
  for (const weight of weights) xs.push(xs[xs.length - 1] + least + (stretch - least * weights.length) * weight / total);
  xs.push(right);
  if (isWhole) xs = times.map(ms => interpolate([times[0], times[times.length - 1]], [left, right], ms));
  return { times, xs, first: 1 + earlier.length, left, right, x: ms => interpolate(times, xs, ms) };
}

/** An arrow, or for a lost message a line that ends in a cross.
 * @type {(kind: string, x1: number, y1: number, x2: number, y2: number, isLost?: boolean) => SVGElement} */
function drawArrow(kind, x1, y1, x2, y2, isLost) {
  const turn = `translate(${x2} ${y2}) rotate(${Math.atan2(y2 - y1, x2 - x1) * 180 / Math.PI})`;
  return svg('g', { class: `replay-arrow${isLost ? ' is-lost' : ''}`, 'data-kind': kind }, svg('line', { x1, y1, x2, y2 }), svg('circle', { cx: x1, cy: y1, r: 2 }),
    svg('path', isLost ? { d: `M${x2 - 4} ${y2 - 4}l8 8m0 -8l-8 8` } : { d: 'M1 0l-8 -3.5v7z', transform: turn }));
}

/** A hatching pattern, and the attributes of a rectangle that it fills. */
function makeHatching() {
  const id = `replay-hatching-${patterns++}`;
  const pattern = svg('pattern', { id, class: 'replay-hatching', width: 6, height: 6, patternUnits: 'userSpaceOnUse', patternTransform: 'rotate(45)' },
    svg('rect', { width: 1.5, height: 6 }));
  return { pattern, hatched: { class: 'replay-fault', fill: `url(#${id})` } };
}

/** @param {Story[]} stories */
function drawLegend(stories) {
  const lanes = stories.flatMap(it => it.lanes), { pattern, hatched } = makeHatching(), box = { x: 1, y: 1, width: 22, height: 14, rx: 2 };
  /** @type {(name: string, ...marks: Child[]) => HTMLElement} */
  const key = (name, ...marks) => html('li', {}, svg('svg', { width: 24, height: 16, 'aria-hidden': true }, ...marks), name);
  return html('ul', { class: 'replay-legend', 'aria-label': 'Legend' },
    ...Object.entries(ROLES).filter(([role]) => lanes.some(lane => lane.roles.some(it => it.role === role)))
      .map(([role, name]) => key(name, svg('g', { 'data-role': role }, svg('rect', box)))),
    lanes.some(it => it.faults.length) && key('fault', pattern, svg('rect', { ...box, ...hatched })),
    ...Object.entries(ARROWS).filter(([kind]) => stories.some(story => story.arrows.some(it => it.kind === kind)))
      .map(([kind, name]) => key(name, drawArrow(kind, 2, 8, 23, 8))),
    stories.some(story => story.arrows.some(it => it.is_lost)) && key('lost: the receiver did not record it', drawArrow('lost', 2, 8, 19, 8, true)),
    key('event', svg('circle', { class: 'replay-event', cx: 16, cy: 8, r: 3 })),
    lanes.some(it => it.heartbeats.length) && key('heartbeat', svg('path', { class: 'replay-beats', d: 'M10 5v6M16 5v6M22 5v6' })));
}

/** Centers the first of `forms` that fits on a step's color. The last one is condensed if need be.
 * @type {(forms: string[], x1: number, x2: number, y: number) => Child} */
function drawOnPhase(forms, x1, x2, y) {
  const form = forms.find(it => widthOf(it) + 4 <= x2 - x1) ?? forms[forms.length - 1], textLength = Math.min(widthOf(form), x2 - x1 - 1);
  return textLength > 0.55 * widthOf(form)
    && svg('text', { x: (x1 + x2) / 2, y, class: 'is-middle is-on-phase', textLength, lengthAdjust: 'spacingAndGlyphs' }, form);
}

/** Draws the steps to scale, and below that as the heads of their columns.
 * @type {(story: Story, scale: Scale) => { marks: Child[], height: number }} */
function drawStepHeads({ steps }, { xs, first, left, right }) {
  if (!steps.length) return { marks: [], height: 4 };
  const real = (/** @type {number} */ ms) => interpolate([steps[0].from_ms, steps[steps.length - 1].to_ms], [left, right], ms);
  const chips = 36, names = chips + 20;
  let height = names + 2 * LINE;
  const heads = steps.map((step, index) => {
    const [x1, x2, real1, real2] = [xs[first + index], xs[first + index + 1], real(step.from_ms), real(step.to_ms)];
    const width = x2 - x1, middle = (x1 + x2) / 2, number = String(index + 1), length = duration(lengthOf(step));
    const name = shorten(step.name, 90);
    const isLevel = Math.max(widthOf(name), widthOf(length)) + 2 <= width;
    const lines = isLevel || width >= 2 * LINE + 4 ? [name, length] : width >= LINE - 1 ? [`${name} ${length}`] : [];
    if (!isLevel) height = Math.max(height, ...lines.map(it => names + widthOf(it) + 4));
    const label = (/** @type {string} */ line, /** @type {number} */ row) => isLevel ? text(middle, names + 9 + row * LINE, 'is-middle', line)
      : svg('text', { class: 'is-end', transform: `translate(${middle + 4 + (row - (lines.length - 1) / 2) * LINE} ${names}) rotate(-90)` }, line);
    return svg('g', { class: `replay-head${step.is_lead_in ? ' is-lead-in' : ''}`, 'data-phase': step.phase, 'data-step': index },
      tooltip(`${number}. ${step.name}, ${length}: ${step.sentence}`),
      svg('rect', { x: real1, y: 0, width: Math.max(0.5, real2 - real1), height: 16 }),
      drawOnPhase([`${number} ${name}, ${length}`, `${number} ${name}`, number], real1, real2, 12),
      svg('path', { d: `M${real1} 16H${real2}L${x2} ${chips}H${x1}z` }),
      svg('rect', { x: x1, y: chips, width: Math.max(0.5, width), height: 16 }),
      drawOnPhase([number], x1, x2, chips + 12), ...lines.map(label));
  });
  return { marks: [text(0, 12, 'is-soft', 'to scale'), text(0, chips + 12, 'is-soft', 'steps'), ...heads], height };
}

/** The longest form of a role's label that fits, in one or two lines of whole words. A single word may have to be
 * condensed, and a narrower role has no label.
 * @type {(role: Role, width: number) => string[]} */
function fitRole({ label }, width) {
  const [name, detail] = label.split(', '), words = name.split(' '), half = Math.ceil(words.length / 2);
  const word = /leader|no majority|no record/.exec(name)?.[0] ?? (/^(is|does) /.test(name) ? name : words[0]);
  const forms = detail ? [[label], [name, detail], [word, detail], [word]] : [[label], [words.slice(0, half).join(' '), words.slice(half).join(' ')], [word]];
  return forms.find(lines => lines.every(it => widthOf(it) + 2 <= width)) ?? (0.7 * widthOf(word) <= width - 2 ? [word] : []);
}

/** Draws a lane's shapes, and separately its labels, which go above everything else.
 * @type {(lane: Lane, y: number, scale: Scale, hatched: Attributes) => { shapes: SVGElement, labels: Child[] }} */
function drawLane({ name, roles, faults, events, heartbeats }, y, { times, left, right, x }, hatched) {
  const isVisible = (/** @type {number} */ ms) => times[0] <= ms && ms <= times[times.length - 1];
  const [kind, ...rest] = name.split(' '), names = widthOf(name) < GUTTER - 4 || !rest.length ? [name] : [kind, rest.join(' ')];
  /** @type {(lines: string[], at: number, className: string) => SVGElement[]} */
  const centered = (lines, at, className) => lines.map((it, row) => text(at, y + BAND / 2 + 4 + (row - (lines.length - 1) / 2) * (LINE - 1), className, it));
  const labels = centered(names.map(it => shorten(it, GUTTER - 4)), 0, 'is-bold');
  const shapes = svg('g', { 'data-lane': name }, tooltip(name), svg('rect', { class: 'replay-track', x: left, y, width: right - left, height: BAND }));
  roles.forEach((role, index) => {
    const x1 = x(role.at_ms), width = x(roles[index + 1]?.at_ms ?? Infinity) - x1, lines = fitRole(role, width);
    if (width <= 0) return;
    shapes.append(svg('g', { 'data-role': role.role }, tooltip(`${name}: ${role.label}`), svg('rect', { x: x1, y, width, height: BAND, rx: 2 })));
    const spare = width - Math.max(0, ...lines.map(widthOf)), drawn = centered(lines, x1 + clamp(spare / 2, 1, 4), 'has-halo');
    if (spare < 2) drawn.forEach(it => fill(it, { textLength: width - 2, lengthAdjust: 'spacingAndGlyphs' }, []));
    labels.push(svg('g', { 'data-role': role.role }, ...drawn));
  });
  let taken = 0;
  for (const [from, to, what] of faults.filter(it => it[0] <= times[times.length - 1] && times[0] <= it[1])) {
    shapes.append(svg('rect', { ...hatched, x: x(from), y, width: Math.max(2, x(to) - x(from)), height: BAND }, tooltip(what)));
    const at = Math.max(taken, Math.min(x(from), right - widthOf(what))), shown = shorten(what, right - at);
    if (shown.length > 1) labels.push(text(at, y - 4, 'has-halo is-fault', shown));
    taken = at + widthOf(shown) + 8;
  }
  shapes.append(svg('path', { class: 'replay-beats', d: heartbeats.filter(isVisible).map(at => `M${x(at)} ${y + BAND - 3}v6`).join('') }),
    ...events.filter(it => isVisible(it[0])).map(([at, what]) =>
      svg('circle', { class: 'replay-event', cx: x(at), cy: y, r: 2.5, 'data-at': at }, tooltip(`${instant(at)}: ${name} ${what}`))));
  return { shapes, labels };
}

/** Returns a function that reserves space for a label in the line at `y`, unless it is taken. */
function makeSpace(/** @type {number} */ left, /** @type {number} */ right) {
  /** @type {number[][]} */
  const taken = [];
  return (/** @type {number} */ x, /** @type {number} */ y, /** @type {number} */ width) => {
    const isFree = left <= x && x + width <= right && !taken.some(it => it[1] === y && x < it[0] + it[2] && it[0] < x + width);
    if (isFree) taken.push([x, y, width]);
    return isFree;
  };
}

/** Ticks at the knots, and at round times, which crowd together where the scale is compressed.
 * @type {(scale: Scale, y: number) => SVGElement} */
function drawAxis({ times, xs, left, right, x }, y) {
  const [from, to] = [times[0], times[times.length - 1]], power = 10 ** Math.floor(Math.log10((to - from) / 4));
  const unit = power * ([5, 2].find(it => (to - from) / (it * power) >= 4) ?? 1), reserve = makeSpace(left - 20, right + 8);
  const round = Array.from({ length: Math.floor(to / unit) - Math.ceil(from / unit) + 1 }, (_, index) => (Math.ceil(from / unit) + index) * unit);
  const knots = times.map((ms, index) => [ms, xs[index]]).slice(1, -1), shown = new Set();
  const axis = svg('g', { class: 'replay-axis' }, svg('path', { d: `M${left} ${y}H${right}` }), text(0, y + 16, 'is-soft', 'time'));
  for (const [ms, at] of [[0, x(0)], ...knots.slice(-1), ...knots, ...round.map(it => [it, x(it)])]) {
    const label = instant(ms), width = widthOf(label) + 6, start = Math.min(at - width / 2, right + 3 - width);
    const row = shown.has(label) ? undefined : [0, 1].find(it => reserve(start, it, width));
    // The tick of a label in the second row would cross a label in the first.
    axis.append(svg('path', { d: `M${at} ${y}v${row === undefined ? 3 : row === 1 && reserve(at - 1, 0, 2) ? 6 + LINE : 6}` }));
    if (row !== undefined) axis.append(text(start + 3, y + 16 + row * (LINE + 1), 'is-soft', label));
    shown.add(label);
  }
  return axis;
}

/** Draws each arrow, and its label if that fits between two of the lanes that it crosses, clear of all arrows.
 * @type {(arrows: Arrow[], scale: Scale, tops: Map<string, number>, gaps: number[]) => { node: SVGElement, label: Child }[]} */
function drawArrows(arrows, { left, right, x }, tops, gaps) {
  const lines = arrows.map(({ from, to, from_ms, to_ms, is_lost }) => {
    const [fromTop, toTop] = [tops.get(from) ?? 0, tops.get(to) ?? 0], isDown = fromTop < toTop;
    // A lost message ends short of its receiver's lane.
    const inset = is_lost ? -7 : 3, [x1, x2] = [x(from_ms), x(to_ms) + (is_lost ? 8 : 0)];
    const [y1, y2] = [fromTop + (isDown ? BAND - 3 : 3), toTop + (isDown ? inset : BAND - inset)];
    const crossed = gaps.filter(it => Math.min(fromTop, toTop) < it && it < Math.max(fromTop, toTop));
    const crossings = (isDown ? crossed : crossed.reverse()).map(y => [x1 + (x2 - x1) * clamp((y + GAP / 2 - y1) / (y2 - y1), 0, 1), y]);
    return { x1, y1, x2, y2, crossings };
  });
  const reserve = makeSpace(left, right), crossings = lines.flatMap(it => it.crossings);
  /** @type {Map<string, number>} */
  const labelled = new Map();
  return arrows.map(({ kind, from, to, to_ms, is_lost, label: what }, index) => {
    const { x1, y1, x2, y2 } = lines[index], label = is_lost ? `${what}: lost` : what, width = widthOf(label) + 4;
    const node = drawArrow(kind, x1, y1, x2, y2, is_lost);
    node.append(tooltip(`${instant(to_ms)}, ${from} to ${to}: ${label}`));
    const places = lines[index].crossings.flatMap(([at, y]) => [[at + 5, y], [at - 5 - width, y]])
      .filter(([at, y]) => !crossings.some(it => it[1] === y && at - 4 < it[0] && it[0] < at + width + 4));
    // Neighbors share one label.
    const place = Math.abs((labelled.get(label) ?? Infinity) - x1) < 60 ? undefined : places.find(([at, y]) => reserve(at, y, width));
    if (place) labelled.set(label, x1);
    return { node, label: place !== undefined && svg('g', { 'data-kind': is_lost ? 'lost' : kind }, text(place[0] + 2, place[1] + 11, 'has-halo', label)) };
  });
}

/** @type {(story: Story, scale: Scale) => { chart: SVGElement, moveCursor: (x: number) => void }} */
function drawChart(story, scale) {
  const { times, xs, first, right } = scale, heads = drawStepHeads(story, scale), { pattern, hatched } = makeHatching();
  const top = heads.height, tops = new Map();
  /** The free lines between the lanes.
   * @type {number[]} */
  const gaps = [];
  let bottom = top + 4;
  const lanes = story.lanes.map(lane => {
    const y = bottom + (lane.faults.length ? LINE + 2 : 0);
    tops.set(lane.name, y);
    gaps.push(y + BAND + (story.steps.some(it => it.lane === lane.name) ? LINE : 0));
    bottom = gaps[gaps.length - 1] + GAP;
    return drawLane(lane, y, scale, hatched);
  });
  const columns = story.steps.map((step, index) => svg('rect', { class: 'replay-column', 'data-phase': step.phase, 'data-step': index,
    x: xs[first + index], y: 52, width: xs[first + index + 1] - xs[first + index], height: bottom - 52 }));
  // Each step is repeated below the lane of the server that ended it.
  const owners = story.steps.map((step, index) => {
    const [x1, x2, y, number] = [xs[first + index], xs[first + index + 1], tops.get(step.lane) + BAND, String(index + 1)];
    if (!tops.has(step.lane)) return false;
    return svg('g', { class: `replay-head${step.is_lead_in ? ' is-lead-in' : ''}`, 'data-phase': step.phase, 'data-step': index },
      svg('rect', { x: x1, y: y + 1, width: Math.max(1, x2 - x1), height: LINE, rx: 3 }),
      drawOnPhase([`${number} ${step.name}`, number], x1, x2, y + 11));
  });
  const visible = story.arrows.filter(it => tops.has(it.from) && tops.has(it.to) && times[0] <= it.to_ms && it.to_ms <= times[times.length - 1]);
  const arrows = drawArrows(visible, scale, tops, gaps);
  const future = svg('rect', { class: 'replay-future', y: top, height: bottom - top }), cursor = svg('path', { class: 'replay-cursor' });
  const chart = svg('svg', { viewBox: `0 0 ${right + 1} ${bottom + 34}`, role: 'img', 'aria-label': 'Roles and messages over time. The list of steps describes them.' },
    pattern, ...columns, ...heads.marks, ...lanes.map(it => it.shapes), future, ...arrows.map(it => it.node), ...owners, cursor,
    svg('g', { class: 'replay-labels' }, ...lanes.flatMap(it => it.labels), ...arrows.map(it => it.label)), drawAxis(scale, bottom));
  return { chart, moveCursor: at => {
    fill(future, { x: at, width: Math.max(0, right + 1 - at) }, []);
    fill(cursor, { d: `M${at} ${top}V${bottom}l-4 7h8l-4 -7` }, []);
  } };
}

/** The freeze, the commit point and what clients saw.
 * @type {(story: Story) => Record<string, string[]>} */
function describeSwitch({ steps, outage_ms: [from, to], store, switch: gaps }) {
  const [source = 'The old store', target = 'the new store'] = storesAt(store, -Infinity).map(it => it.mode).filter((_, __, all) => all.length === 2);
  // A step whose event is missing began at some time after the last one that is known.
  const isMissing = (/** @type {number} */ index) => steps[index].sentence.endsWith('are missing.');
  const when = (/** @type {number} */ index) => !isMissing(index) ? `at ${instant(steps[index].from_ms)}`
    : `between ${instant(steps.filter((_, at) => at < index && !isMissing(at)).pop()?.from_ms ?? 0)} and ${instant(steps.find((_, at) => at > index && !isMissing(at))?.from_ms ?? to)}`;
  return {
    Freeze: [isMissing(3) ? `Metadata changes began to wait ${when(3)}, and resumed at ${instant(to)}.`
      : `Metadata changes waited for ${duration(to - from)}, from ${instant(from)} to ${instant(to)}.`],
    'Commit point': [`${source[0].toUpperCase()}${source.slice(1)} stopped accepting writes ${when(4)}, and ${target} began to serve ${when(5)}.`],
    Clients: gaps ?? [],
  };
}

/** The stores at `ms`, which is in the step with this index.
 * @type {(story: Story, ms: number, index: number) => HTMLElement[]} */
function drawStores(story, ms, index) {
  // Times are rounded to a tenth of a millisecond.
  const stores = storesAt(story.store, ms + 0.1), states = story.switch && stores.length === 2 ? SWITCH_STATES[clamp(index, 0, 5)] : [];
  const notes = new Map(story.lanes.filter(it => roleAt(it, ms)?.role === 'down').map(it => [it.name, 'down']));
  return stores.map((it, at) => drawStore(it, states[at] && states[at] + (it.copied && at ? `; copied up to offset ${it.copied.source_offset} of the source` : ''), notes));
}

/** The faults, the leaders before and after them, and the longest phase. */
function drawSummary(/** @type {Story} */ story) {
  const { lanes, steps, outage_ms } = story, [start, end] = extentOf(story);
  const leaders = (/** @type {number} */ ms) => lanes.flatMap(lane => {
    const role = roleAt(lane, ms);
    const isFaulty = lane.faults.some(it => it[0] < ms - 100 && ms <= it[1]);
    return role?.role === 'leader' ? [`${lane.name} (${isFaulty ? 'as far as it knows: ' : ''}${role.label})`] : [];
  });
  const faults = lanes.flatMap(it => it.faults).filter(it => it[0] <= end && start <= it[1]).sort((a, b) => a[0] - b[0]);
  // A description such as "was not heard from" does not say which servers it means.
  const withLanes = (/** @type {string} */ what) => {
    const names = lanes.filter(lane => lane.faults.some(it => it[2] === what)).map(it => it.name);
    return names.some(it => what.toLowerCase().includes(it.split(' ')[0])) ? what : `${names.join(', ')}: ${what}`;
  };
  const waited = steps.filter(it => !it.is_lead_in);
  const total = (/** @type {Step[]} */ some) => some.reduce((sum, it) => sum + lengthOf(it), 0);
  const [longest] = waited.map(step => waited.filter(it => it.phase === step.phase)).sort((a, b) => total(b) - total(a));
  const numbers = longest?.map(it => steps.indexOf(it) + 1).join(', ');
  const mostly = longest ? `, of which ${longest[0].name} (step${longest.length > 1 ? 's' : ''} ${numbers}) took ${duration(total(longest))}` : '';
  const facts = story.switch ? describeSwitch(story) : {
    Fault: [...new Set(faults.map(it => it[2]))].map(withLanes), 'Led before': leaders(start - 0.001), 'Led after': leaders(end),
    Outage: [duration(outage_ms[1] - outage_ms[0]) + mostly],
  };
  return html('dl', { class: 'replay-summary' }, ...Object.entries(facts).filter(it => it[1].length)
    .flatMap(([name, values]) => [html('dt', {}, name), html('dd', {}, ...values.map(it => html('div', {}, it)))]));
}

/** @type {(step: Step, index: number) => HTMLElement} */
const drawStepItem = (step, index) => html('li', { class: step.is_lead_in && 'is-lead-in', 'data-phase': step.phase, 'data-step': index },
  html('button', { type: 'button', 'aria-label': `Go to step ${index + 1}` }, String(index + 1)),
  html('p', {}, html('b', {}, `${step.name}, ${duration(lengthOf(step))}. `), step.sentence,
    step.bounded_by !== null && html('small', {}, 'Bounded by ',
      html('code', {}, ...step.bounded_by.split(/(?<==)/).flatMap(it => [it, html('wbr', {})]))),
    step.is_lead_in && html('small', {}, 'Clients were still served.')));

/** A lane's role, latest event and sampled offsets at a time.
 * @type {(lane: Lane, ms: number) => string[]} */
function describeLane(lane, ms) {
  const history = [...lane.events, ...lane.faults.map(([at, , what]) => /** @type {[number, string]} */ ([at, `fault: ${what}`]))].filter(it => it[0] <= ms);
  const latest = history.reduce((at, it) => Math.max(at, it[0]), -Infinity), sample = lane.replica.filter(it => it[0] <= ms).pop();
  return [roleAt(lane, ms)?.label ?? '',
    history.length ? `${instant(latest)}: ${history.filter(it => it[0] === latest).map(it => it[1]).join('; ')}` : '',
    sample ? `${instant(sample[0])}: ${sample[1] ? 'leader' : 'follower'} in epoch ${sample[2]}, log end ${sample[3]}, high watermark ${sample[4]}` : ''];
}

/** @type {(node: HTMLElement, panel: Panel) => void} */
function mountPanel(node, { title, detail, story }) {
  const { steps, lanes, origin } = story;
  const [play, previous, next] = [['play', 'Play'], ['previous', 'Previous step'], ['next', 'Next step']]
    .map(([action, name]) => html('button', { type: 'button', 'data-action': action }, name));
  const whole = html('input', { type: 'checkbox', 'data-action': 'whole' });
  const slider = html('input', { type: 'range', min: 0, max: SLIDER_MAX, step: 5, 'aria-label': `Time in the replay of ${title}` });
  const clock = html('b', { class: 'replay-clock' }), caption = html('span', { 'aria-live': 'polite' }), plot = html('div', { class: 'replay-chart' });
  const storesTime = html('p', { class: 'note' }), stores = html('div', { class: 'stores replay-stores' });
  const items = steps.map(drawStepItem), states = lanes.map(() => ['role', 'latest', 'offsets'].map(it => html('span', { class: `replay-${it}` })));
  node.append(html('div', {}, html('h3', {}, title, ' ', html('small', {}, detail)), drawSummary(story)),
    html('div', {}, html('div', { class: 'replay-controls' }, play, previous, next, html('label', {}, whole, 'Whole recording'), slider),
      html('p', { class: 'replay-caption' }, clock, ' ', caption), plot, story.store.length > 0 && storesTime, stores),
    html('div', {}, html('ol', { class: 'replay-steps' }, ...items),
      !steps.length && html('p', { class: 'note' }, 'No steps were identified. The buttons move from event to event.'),
      ...story.missing.map(it => html('p', { class: 'note replay-missing' }, html('b', {}, 'Missing: '), it)),
      html('details', {}, html('summary', {}, 'Latest event and offsets of each lane'), html('dl', { class: 'replay-states' },
        ...lanes.flatMap((lane, index) => [html('dt', {}, lane.name), html('dd', { 'data-state': lane.name }, ...states[index])])))));

  /** @type {(x: number) => void} */
  let moveCursor;
  let scale = makeScale(story, 600, false), position = 0, width = 0, frame = 0, isTouched = false, storesKey = '';
  const knots = scale.times.map((_, index) => index), last = knots.length - 1;
  const positionAt = (/** @type {number} */ ms) => interpolate(scale.times, knots, ms);
  /** The positions at which the buttons stop: the end of each step, or without steps each event. */
  const stops = () => [0, ...steps.length ? steps.map((_, index) => scale.first + index + 1)
    : lanes.flatMap(it => [...it.events, ...it.faults]).map(it => positionAt(it[0])).sort((a, b) => a - b), last];
  /** @type {(target: Element, content: string) => void} */
  const write = (target, content) => void (target.textContent === content || (target.textContent = content));

  function show(/** @type {number} */ to) {
    position = clamp(to, 0, last);
    const x = interpolate(knots, scale.xs, position), ms = interpolate(knots, scale.times, position);
    const index = Math.ceil(position) - 1 - scale.first, step = steps[index];
    const time = `${instant(Math.abs(ms))} ${ms < 0 ? 'before' : 'after'} ${origin}.`;
    moveCursor(x);
    slider.valueAsNumber = SLIDER_MAX * (x - scale.left) / (scale.right - scale.left);
    slider.setAttribute('aria-valuetext', time);
    write(clock, time);
    write(caption, step ? `Step ${index + 1} of ${steps.length}, ${step.name}: ${step.sentence}`
      : position === 0 ? 'Play, step, or click the chart. Short steps are drawn wider than they were.' : '');
    for (const it of node.querySelectorAll('[data-step]')) it.classList.toggle('is-current', it.getAttribute('data-step') === String(index));
    items.forEach((it, at) => it.setAttribute('aria-current', at === index ? 'step' : 'false'));
    // Until the reader moves, the stores show the last commit of the outage, or else its end.
    const commit = story.switch ? undefined : steps.filter(it => it.phase === 'commit').pop();
    const [storesMs, storesStep] = isTouched ? [ms, index] : [commit?.to_ms ?? extentOf(story)[1], steps.length - 1];
    const key = `${story.store.filter(it => it.at_ms <= storesMs + 0.1).length} ${storesStep}`;
    write(storesTime, isTouched ? `Stored ${time}` : `Stored at the end${commit ? ` of step ${steps.indexOf(commit) + 1}` : ''}, ${instant(storesMs)} after ${origin}. Play or step to see it change.`);
    if (key !== storesKey) stores.replaceChildren(...drawStores(story, storesMs, storesStep));
    storesKey = key;
    // The tolerance keeps an event that the position was computed from.
    lanes.forEach((lane, at) => describeLane(lane, ms + 1e-6).forEach((it, part) => write(states[at][part], it)));
  }

  function draw() {
    width = plot.clientWidth;
    ruler.font = `600 ${FONT_PX}px ${getComputedStyle(plot).fontFamily || 'sans-serif'}`;
    scale = makeScale(story, Math.max(240, width || 600), whole.checked);
    const drawn = drawChart(story, scale);
    moveCursor = drawn.moveCursor;
    plot.replaceChildren(drawn.chart);
    show(position);
  }

  function seek(/** @type {number} */ to) {
    cancelAnimationFrame(frame);
    frame = 0;
    isTouched = true;
    play.textContent = 'Play';
    show(to);
  }

  play.onclick = () => {
    if (frame) return seek(position);
    const isStill = matchMedia('(prefers-reduced-motion: reduce)').matches;
    // The time before the first step passes quickly, because nothing happens in it.
    let reached = position < last ? position : 0, before = performance.now();
    const advance = () => {
      const now = performance.now();
      reached += Math.min(now - before, 250) / PLAY_STEP_MS * (reached < 1 ? 4 : 1);
      before = now;
      if (reached >= last || !node.isConnected) return seek(last);
      show(isStill ? Math.ceil(reached) : reached);
      frame = requestAnimationFrame(advance);
    };
    play.textContent = 'Pause';
    isTouched = true;
    advance();
  };
  previous.onclick = () => seek(stops().filter(it => it < position).pop() ?? 0);
  next.onclick = () => seek(stops().find(it => it > position) ?? last);
  items.forEach((item, index) => item.onclick = () => seek(scale.first + index + 1));
  slider.oninput = () => seek(interpolate(scale.xs, knots, scale.left + (scale.right - scale.left) * slider.valueAsNumber / SLIDER_MAX));
  plot.onclick = ({ target, clientX }) => {
    const { left, width: shown } = plot.getBoundingClientRect(), mark = /** @type {Element} */ (target);
    const at = mark.getAttribute('data-at'), step = mark.closest('.replay-head')?.getAttribute('data-step');
    seek(at ? positionAt(Number(at)) : step ? scale.first + Number(step) + 1 : interpolate(scale.xs, knots, (clientX - left) * (scale.right + 1) / shown));
  };
  whole.onchange = draw;
  // Drawing changes the height, which an observer must not do during its own notification.
  new ResizeObserver(() => plot.clientWidth !== width && requestAnimationFrame(draw)).observe(plot);
  draw();
}
