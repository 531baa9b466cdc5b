// Draws a lane per server, and shows each server's state at the time of the slider.

/** @typedef {{ phase: string, from_us: number, to_us: number, server: string, event: string }} Step */
/**
 * @typedef {object} Lane
 * @property {[number, number, string][]} faults
 * @property {[number, string][]} events
 * @property {number[]} heartbeats
 * @property {[number, boolean, number, number, number][]} replica
 */
/**
 * @typedef {object} Replayed
 * @property {{ span_ms: [number, number], outage_ms: number, lanes: Record<string, Lane> }} replay
 * @property {{ steps: Step[] } | null} critical_path
 */

/** A shorter step has no space for its name, as a fraction of the lane's width. */
const LABELLED_MIN = 0.2;

const input = (/** @type {string} */ id) => /** @type {HTMLInputElement} */ (document.getElementById(id));
const slider = input('replay-time'), whole = input('replay-whole');
/** @type {{ replayed: Replayed }[]} */
const systems = JSON.parse(input('data').textContent ?? '').systems;
const panels = [...document.querySelectorAll('[data-replay]')].map(root => {
  const { replay, critical_path: path } = systems[Number(root.getAttribute('data-replay'))].replayed;
  const steps = path?.steps ?? [];
  for (const { server, event, to_us } of steps) {
    const events = replay.lanes[server]?.events ?? [];
    if (!events.some(it => it[1] === event)) events.push([to_us / 1000, event]);
    events.sort((a, b) => a[0] - b[0]);
  }
  return { root, replay, steps };
});
const moments = panels.flatMap(it => Object.values(it.replay.lanes)).flatMap(it => [...it.events, ...it.faults])
  .map(it => it[0]).sort((a, b) => a - b);
const outage = Math.max(10, ...panels.map(it => it.replay.outage_ms));
let [from, to, now] = [0, 0, outage];
/** @type {(() => void)[]} */
let updates = [];

const time = (/** @type {number} */ ms) => Math.abs(ms) < 1000 ? `${ms.toFixed(1)} ms` : `${(ms / 1000).toFixed(3)} s`;
const fraction = (/** @type {number} */ ms) => Math.min(1, Math.max(0, (ms - from) / (to - from)));
const isVisible = (/** @type {number} */ ms) => from <= ms && ms <= to;

/** @type {(tag: string, className: string, ...children: (Node | string)[]) => HTMLElement} */
function element(tag, className, ...children) {
  const node = Object.assign(document.createElement(tag), { className });
  node.append(...children);
  return node;
}

/** @type {(className: string, title: string, start: number, end?: number) => HTMLElement} */
function mark(className, title, start, end) {
  const node = Object.assign(element('i', className), { title, onclick: () => seek(end ?? start) });
  node.style.left = `${100 * fraction(start)}%`;
  if (end !== undefined) node.style.width = `${100 * (fraction(end) - fraction(start))}%`;
  return node;
}

/** @param {Step} step */
function drawStep({ phase, from_us, to_us, server, event }) {
  const name = phase.replace('isr_', 'ISR '), [start, end] = [from_us / 1000, to_us / 1000];
  const node = mark(`step ${phase}`, `${name}, ${time(end - start)}: until ${server} ${event}`, start, end);
  if (fraction(end) - fraction(start) >= LABELLED_MIN) node.append(name);
  return node;
}

/** @type {(name: string, lane: Lane, steps: Step[]) => HTMLElement} */
function drawLane(name, { faults, events, heartbeats, replica }, steps) {
  const state = element('span', 'offsets'), latest = element('p', '');
  // The client was waited for until a broker received its request.
  const own = steps.filter(it => (it.phase === 'client' ? 'client' : it.server) === name);
  const track = element('div', 'track', ...faults.map(([start, end, what]) => mark('down', what, start, end)),
    ...own.map(drawStep), ...heartbeats.filter(isVisible).map(at => mark('beat', 'heartbeat', at)),
    ...events.filter(it => isVisible(it[0])).map(([at, text]) => mark('event', text, at)));
  const history = [...events, ...faults.map(([at, , what]) => /** @type {[number, string]} */ ([at, `the lab ${what}`]))]
    .sort((a, b) => a[0] - b[0]);
  updates.push(() => {
    const sample = replica.filter(it => it[0] <= now).pop(), at = history.filter(it => it[0] <= now).pop()?.[0];
    state.textContent = sample
      ? `${sample[1] ? 'leader' : 'follower'}, log end ${sample[3]}, high watermark ${sample[4]} (${time(sample[0])})` : '';
    state.title = sample ? `leader epoch ${sample[2]}` : '';
    latest.textContent = at === undefined ? '' : `${time(at)}: ${history.filter(it => it[0] === at).map(it => it[1]).join('; ')}`;
    latest.className = at === now ? 'current' : '';
  });
  const lane = element('div', 'lane', element('header', '', element('b', '', name), state), track, latest);
  lane.dataset.lane = name;
  return lane;
}

function draw() {
  const spans = panels.flatMap(it => it.replay.span_ms);
  [from, to] = whole.checked ? [Math.min(...spans), Math.max(...spans)] : [-0.15 * outage, 1.15 * outage];
  Object.assign(slider, { min: from, max: to });
  updates = [];
  const rank = (/** @type {string} */ name) => ['client', 'broker', 'controller', ''].findIndex(it => name.startsWith(it));
  for (const { root, replay, steps } of panels) {
    const lanes = Object.entries(replay.lanes).sort((a, b) => rank(a[0]) - rank(b[0]));
    root.replaceChildren(...lanes.map(([name, lane]) => drawLane(name, lane, steps)),
      element('div', 'ends', element('span', '', time(from)), element('span', '', time(to))));
  }
  seek(Math.min(to, Math.max(from, now)));
}

/** @param {number} ms */
function seek(ms) {
  now = ms;
  if (!isVisible(ms) && !whole.checked) {
    whole.checked = true;
    draw();
    return;
  }
  slider.value = String(ms);
  input('replay-now').textContent = `${time(Math.abs(ms))} ${ms < 0 ? 'before' : 'after'} the fault`;
  input('replay').style.setProperty('--now', `${100 * fraction(ms)}%`);
  updates.forEach(update => update());
}

slider.oninput = () => seek(Math.min(to, Math.max(from, slider.valueAsNumber)));
whole.onchange = draw;
input('replay-back').onclick = () => seek(moments.filter(it => it < now).pop() ?? now);
input('replay-next').onclick = () => seek(moments.find(it => it > now) ?? now);
draw();

export {};
