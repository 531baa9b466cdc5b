// Keeps the page like the cluster: a stream of views, and the place that the address names.
import { clock, h, morph } from './draw.js';
import { ask } from './talk.js';
import { cluster } from './cluster.js';
import { topic, topics } from './topic.js';
import { group, groups } from './groups.js';
import { records } from './records.js';
import { shop } from './shop.js';
import { mode } from './mode.js';
import { forms } from './changes.js';

/// Where one can be: `#topic/orders`. Each draws itself from the view and the answer to its question.
const places = { '': cluster, topic, topics, groups, group, mode, shop };
/// Parts that look after themselves once they are there.
const parts = { records, ...forms };
const QUESTION_INTERVAL_MS = 2000, QUICK_INTERVAL_MS = 500;

const main = document.getElementById('main'), live = document.getElementById('live'), path = document.getElementById('path');
let stream, heard, view, place, answer, problem, asked = 0;

function show() {
  if (!view) return;
  const body = problem ? h('div', { class: 'hero small' }, h('p', { class: 'verdict' }, 'Request failed'), h('h1', null, problem))
    : place.question && answer === undefined ? h('p', { class: 'hero small', 'aria-busy': 'true' }, 'Loading…') : place.draw(view, answer);
  morph(main, h('main', { id: 'main' }, body));
  for (const part of main.querySelectorAll('[data-keep]')) {
    if (part.firstChild) continue;
    const [kind, ...words] = part.dataset.keep.split('/');
    parts[kind](part, ...words.map(decodeURIComponent));
  }
}

async function find() {
  const here = place;
  asked = Date.now();
  if (!here.question || document.hidden) return;
  try {
    const found = await ask(here.question);
    if (here === place) [answer, problem] = [found, undefined];
  } catch (error) {
    if (here === place && answer === undefined) problem = error.message;
  }
  if (here === place) show();
}

function go() {
  const [kind, ...words] = location.hash.slice(1).split('/').map(decodeURIComponent);
  const next = (places[kind] ?? cluster)(...words), id = JSON.stringify([next.name, next.question]);
  if (place?.id !== id) {
    // Another search among the same: what was found stays until there is something new.
    const stays = next.question && next.question.ask === place?.question?.ask && next.question.find != null;
    [place, answer, problem] = [{ ...next, id }, stays ? answer : undefined, undefined];
    path.replaceChildren(h('a', { href: '#' }, h('b', null, 'Janus console')), next.name ? ' / ' + next.name : '');
    document.title = next.name ? next.name + ', Janus console' : 'Janus console';
    if (!stays) scrollTo(0, 0);
    show(); find();
  }
}

function listen() {
  stream?.close();
  stream = new EventSource('live');
  stream.onmessage = message => {
    view = JSON.parse(message.data); heard = Date.now();
    live.textContent = `live, ${clock(view.at_ms)}`;
    show();
  };
  // The command was ended, or this machine slept: the page goes on when it is back.
  stream.onerror = () => {
    stream.close();
    live.textContent = heard ? `disconnected since ${clock(heard)}, reconnecting` : 'disconnected, reconnecting';
    setTimeout(() => document.hidden || listen(), 1000);
  };
}

addEventListener('hashchange', go);
// A page that nobody looks at costs nothing.
document.addEventListener('visibilitychange', () => document.hidden ? stream?.close() : (listen(), find()));
setInterval(() => Date.now() - asked >= (place.quick ? QUICK_INTERVAL_MS : QUESTION_INTERVAL_MS) - 50 && find(), QUICK_INTERVAL_MS);
go(); listen();
