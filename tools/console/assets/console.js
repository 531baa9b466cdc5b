// Draws the page that the URL names, from the stream of views and the response to the page's own request.
import { clock, h, morph } from './draw.js';
import { ask } from './talk.js';
import { navigation, route } from './navigation.js';
import { heading, notice } from './parts.js';
import { cluster } from './cluster.js';
import { broker, brokers } from './brokers.js';
import { controllers } from './controllers.js';
import { failovers, replay } from './failovers.js';
import { topic, topics } from './topic.js';
import { group, groups } from './groups.js';
import { hanging, transactions } from './transactions.js';
import { client, clients } from './clients.js';
import { mirrors } from './mirrors.js';
import { acls, users } from './access.js';
import { records } from './records.js';
import { settings } from './settings.js';
import { shop } from './shop.js';
import { mode } from './mode.js';
import { store } from './store.js';
import { forms } from './changes.js';

/// The pages, by the first part of the URL fragment. See `Page` in types.d.ts.
const places = { '': cluster, brokers, broker, controllers, failovers, topic, topics, groups, group, transactions, clients, client, mirrors, users, acls, mode, shop };
const missing = () => ({ name: 'Page not found', draw: () => heading('Page not found', []) });
/// Parts that look after themselves once they are there.
const parts = { records, settings, hanging, replay, store, ...forms };
const QUESTION_INTERVAL_MS = 2000, QUICK_INTERVAL_MS = 500, INTERVAL_MAX_MS = 15000;
/// A slow request is repeated less often: after this many times its duration.
const BACKOFF = 10;
/// A filter is applied when typing pauses for this long.
const TYPING_MS = 150;

const [main, live, tabs, stale] = ['main', 'live', 'tabs', 'stale'].map(id => document.getElementById(id));
let stream, heard, view, place, answer, answered, problem, timer;

function show() {
  morph(tabs, navigation(view));
  if (!view) return;
  const isWaiting = place.question && answer === undefined;
  const body = !isWaiting ? place.draw(view, answer) : problem ? heading(place.name, [], h('div', { class: 'notices' }, notice('warn', h('b', null, 'Request failed: '), problem)))
    : h('p', { class: 'hero small', 'aria-busy': 'true' }, 'Loading…');
  morph(stale, h('div', { id: 'stale', class: 'notices', role: 'status' }, problem && !isWaiting && notice('warn', h('b', null, `Not updated since ${clock(answered)}: `), problem)));
  morph(main, h('main', { id: 'main' }, body));
  for (const part of main.querySelectorAll('[data-keep]')) {
    if (part.firstChild) continue;
    const [kind, ...words] = part.dataset.keep.split('/');
    parts[kind](part, ...words.map(decodeURIComponent));
  }
}

/// Sends the page's request, and schedules the next one when it has completed.
async function find() {
  const here = place, begun = Date.now();
  if (!here.question || here.isAsking || document.hidden) return;
  clearTimeout(timer);
  here.isAsking = true;
  const outcome = await ask(here.question).then(found => ({ found }), error => ({ error }));
  here.isAsking = false;
  if (here !== place) return;
  problem = outcome.error?.message;
  if (!outcome.error) [answer, answered] = [outcome.found, Date.now()];
  // Every denied request adds a line to the audit log, so it is not repeated until the user returns to the page.
  const isDenied = answer?.gaps?.some(it => it.kind === 'denied') || /AUTHORIZATION_FAILED/.test(problem);
  const interval = here.quick ? QUICK_INTERVAL_MS : Math.max(here.intervalMs ?? QUESTION_INTERVAL_MS, Math.min(BACKOFF * (Date.now() - begun), INTERVAL_MAX_MS));
  if (!isDenied) timer = setTimeout(find, interval);
  show();
}

function go() {
  const [kind, ...words] = route();
  const next = (Object.hasOwn(places, kind) ? places[kind] : missing)(...words), id = JSON.stringify([next.name, next.question]);
  if (place?.id === id) return;
  // While a filter changes, the previous rows stay until the new ones arrive.
  const stays = next.question?.find != null && next.question.ask === place?.question?.ask;
  [place, answer, problem] = [{ ...next, id }, stays ? answer : undefined, undefined];
  document.title = next.name ? next.name + ', Janus console' : 'Janus console';
  const filter = document.getElementById('filter');
  if (!stays) { scrollTo(0, 0); main.replaceChildren(); }
  else if (filter && filter.value !== next.question.find) filter.value = next.question.find;
  clearTimeout(timer);
  timer = setTimeout(find, stays ? TYPING_MS : 0);
  show();
}

function listen() {
  stream?.close();
  stream = new EventSource('live');
  stream.onmessage = message => {
    view = JSON.parse(message.data); heard = Date.now();
    live.textContent = `live, ${clock(view.at_ms)}`;
    live.className = 'badge is-yes';
    show();
  };
  // The command was ended, or this machine slept: the page goes on when it is back.
  stream.onerror = () => {
    stream.close();
    live.textContent = heard ? `disconnected since ${clock(heard)}, reconnecting` : 'disconnected, reconnecting';
    live.className = 'badge is-no';
    setTimeout(() => document.hidden || listen(), 1000);
  };
}

addEventListener('hashchange', go);
addEventListener('clusterchange', find);
// A page that nobody looks at costs nothing.
document.addEventListener('visibilitychange', () => document.hidden ? stream?.close() : (listen(), find()));
go(); listen();
