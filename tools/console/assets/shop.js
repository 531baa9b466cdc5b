// The online shop of `janus demo`, for people who never heard of Kafka: what it saved, and what became of it.
import { duration, figure, h, noun, number, plural, s, section, sign, table } from './draw.js';
import { act } from './changes.js';
import { rates } from './cluster.js';
import { failoverSteps } from './failovers.js';
import { mayBreak, mayCut } from './talk.js';

const TOPICS = [['cliques_do_site', 'click'], ['adicoes_ao_carrinho', 'cart addition'], ['transacoes_concluidas', 'purchase']];
const PROGRAMS = [['live-analytics', 'Sales', 'reads all events'], ['recommendations', 'Recommendations', 'reads purchases'], ['fraud-detection', 'Fraud detection', 'reads purchases']];

export const shop = () => ({
  name: 'Shop demo',
  draw: view => view.shop ? [hero(view.shop), mayBreak && breakIt(view), rates(view, 'Events per second'), flow(view), sales(view.shop), offers(view.shop), fraud(view.shop)]
    : h('div', { class: 'hero small' }, h('h1', null, 'The demo is not running on this cluster.'), h('p', { class: 'lead' }, h('code', null, 'janus demo --page'), ' starts it.')),
});

const figures = rows => h('dl', { class: 'figures' }, rows.map(([name, value, words]) => h('div', null, h('dt', null, name), h('dd', { class: 'n' }, value), h('dd', null, words))));

function hero(it) {
  const good = !it.lost && !it.doubled;
  return h('div', { class: 'hero small' }, h('p', { class: 'verdict' }, sign(good ? 'yes' : 'no'), good ? 'No data lost' : it.lost ? `${plural(it.lost, 'event')} lost` : `${plural(it.doubled, 'event')} duplicated`),
    h('h1', null, 'This shop stays open while you kill its servers.'),
    h('p', { class: 'lead' }, `Every click, cart addition and purchase (${number(it.analytics.events_per_second)} per second) is replicated to three brokers. If one fails, the other two take over without losing acknowledged events.`),
    figures([['Acknowledged', number(it.acknowledged), 'confirmed by the cluster'], ['Read back', number(it.read), 'verified by a consumer'], ['Lost', number(it.lost), 'acknowledged but missing'], ['Duplicated', number(it.doubled), 'stored more than once']]));
}

/// Each button stands beside its last effect.
function breakIt(view) {
  const ago = pattern => { const it = view.events.find(event => pattern.test(event.text)); return it && [h('b', null, `${duration(view.at_ms - it.at_ms)} ago. `), it.text + '. ']; };
  const leader = view.brokers.filter(it => it.state === 'running').sort((a, b) => b.leads - a.leads)[0], { controller, mode } = view.coordination;
  const row = (button, words, effect) => [h('div', null, button, h('p', null, words)), h('div', null, h('p', null, effect || 'Not run yet.'))];
  const steps = view.failover.length > 0 && /broker \d+/i.test(view.failover[0].text) && failoverSteps(view);
  const other = mode === 'raft' ? 'zookeeper' : 'raft', cut = view.brokers.find(it => it.cut_off);
  const network = (fault, id, word) => act(word, { change: 'fault', fault, server: { role: 'broker', id } }, word);
  return section('break', 'Inject a fault', h('div', { class: 'acts' },
    row(leader && act('Kill the leader', { change: 'fault', fault: 'kill', server: { role: 'broker', id: leader.id } }), 'Kills the broker that leads the most partitions.', steps || ago(/^Broker \d+ lost/)),
    mayCut && row(cut ? network('heal', cut.id, 'Restore the network') : leader && network('cut', leader.id, 'Partition the network'), 'Isolates the broker that leads the most partitions from the other servers. It keeps running, but no event may be duplicated.', cut ? `Broker ${cut.id} is isolated.` : ago(/^Broker \d+ lost: its session expired/)),
    row(controller != null && act('Kill the controller', { change: 'fault', fault: 'kill', server: { role: 'controller', id: controller } }), 'Kills the active controller, which elects new leaders when a broker fails.', ago(/^Controller \d+ is active/)),
    row(act(`Switch to ${other === 'raft' ? 'raft' : 'ZooKeeper'}`, { change: 'switch_mode', to: other }), 'Migrates the cluster metadata to the other coordination mode without downtime.', ago(/^The cluster switched/))));
}

/// From the shop to the servers to the programs that read. The dots are as dense as the rate.
function flow(view) {
  const rate = name => view.topics.find(it => it.name === name)?.rate ?? 0, groups = view.topics.flatMap(it => it.groups);
  const lag = name => groups.filter(it => it.name === name).reduce((sum, it) => sum + it.lag, 0), reads = name => groups.filter(it => it.name === name).reduce((sum, it) => sum + it.rate, 0);
  const lines = (c, rates, inwards) => [['wide', '0 0 100 210', [35, 105, 175]], ['slim', '0 0 300 100', [50, 150, 250]]].map(([kind, viewBox, ends]) =>
    s('svg', { class: kind, vars: { c }, viewBox, preserveAspectRatio: 'none', 'aria-hidden': 'true' }, ends.map((end, index) => {
      const d = kind === 'wide' ? (inwards ? `M0 ${end}C50 ${end} 50 105 100 105` : `M0 105C50 105 50 ${end} 100 ${end}`) : (inwards ? `M${end} 0C${end} 50 150 50 150 100` : `M150 0C150 50 ${end} 50 ${end} 100`);
      return [s('path', { d }), rates[index] > 0 && s('path', { class: 'go', d, vars: { gap: `${Math.min(64, Math.max(8, Math.round(6400 / rates[index])))}px` } })];
    })));
  const cells = (c, title, items) => [h('h3', { vars: { c } }, title), items.map((it, index) => h('div', { vars: { c, r: index + 2 } }, it))];
  const server = it => it.state === 'running' ? [h('b', null, `Broker ${it.id}`), h('small', null, `leads ${plural(it.leads, 'partition')}`)] : [h('b', { class: 'fail' }, `Broker ${it.id} is unavailable`), h('small', null, 'waiting for recovery')];
  return section('flow', 'Data flow', h('div', { class: 'flow' },
    cells(1, 'Producers', TOPICS.map(([name, word]) => [h('b', null, number(rate(name))), ` ${noun(rate(name), word)}`, h('small', null, name)])), lines(2, TOPICS.map(([name]) => rate(name)), true), h('i'),
    cells(3, 'Brokers', view.brokers.slice(0, 3).map(server)), lines(4, PROGRAMS.map(([name]) => reads(name)), false),
    cells(5, 'Consumer groups', PROGRAMS.map(([name, word, what]) => [h('b', null, word), h('small', null, `${what}, lag ${number(lag(name))}`)]))),
    table(['Latest events', '', ''], view.shop.last.map(it => [it.customer, it.did, it.what]), 'now'));
}

function sales({ analytics: it }) {
  const meter = (name, part) => [name, s('svg', { class: 'meter k43', 'aria-hidden': 'true' }, s('rect', { width: `${part}%`, height: 5, class: 'bar' }))];
  const funnel = it.funnel && [['Visited', it.funnel.visits], ['Added to cart', it.funnel.with_cart], ['Purchased', it.funnel.with_purchase]].map(([name, visits]) => {
    const part = 100 * visits / Math.max(1, it.funnel.visits);
    return [meter(name, part), number(visits), `${Math.round(part)} %`];
  });
  return section('sales', 'Sales', figures([['Revenue', number(it.revenue), 'since the shop opened'], ['Per minute', number(it.revenue_per_minute), 'at the current rate'], ['Per purchase', number(it.average_purchase), 'on average']]),
    h('div', { class: 'pair' }, funnel && figure('Conversion funnel', 'visits', table(['', '>Visits', '>Share'], funnel)),
      figure('Best sellers', 'by revenue', table(['Product', '>Sold', '>Revenue'], it.top_products.slice(0, 5).map(one => [one.product, number(one.units), number(one.revenue)])))));
}

const offers = ({ offers: it }) => it && section('offers', 'Recommendations', h('p', { class: 'lead' }, `${it.customer} bought ${it.product}. Customers who bought this product also bought:`),
  table(['Product', '>Bought together', '>Lift'], it.offers.map(one => [one.product, number(one.together), `${one.lift.toFixed(1)} times`])));

function fraud({ fraud: it }) {
  if (it.right == null) return section('fraud', 'Fraud', h('p', { class: 'lead' }, `${plural(it.flagged, 'alert')}. The input has no fraud labels, so accuracy is unknown.`));
  const share = (part, of) => of ? ` (${Math.round(100 * part / of)} %)` : '', all = Math.max(1, it.frauds + it.flagged - it.right), at = value => `${100 * value / all}%`;
  const missed = it.frauds - it.right, text = (x, y, words, kind) => s('text', { x, y, class: kind }, words);
  return section('fraud', 'Fraud', h('p', { class: 'lead' }, `Precision: ${number(it.right)} of ${plural(it.flagged, 'alert')} correct${share(it.right, it.flagged)}. Recall: ${number(it.right)} of ${plural(it.frauds, 'fraudulent purchase')} detected${share(it.right, it.frauds)}.`),
    h('div', { class: 'plot' }, s('svg', { height: 86, role: 'img', 'aria-label': `${plural(it.frauds, 'fraudulent purchase')} and ${plural(it.flagged, 'alert')}, ${it.right} correct` }, text(0, 8, plural(it.frauds, 'fraudulent purchase'), 'ink b'), s('rect', { x: 0, y: 18, width: at(it.frauds), height: 22, class: 'rest' }),
      s('rect', { x: at(missed), y: 42, width: at(it.flagged), height: 22, class: 'box' }), text('100%', 82, plural(it.flagged, 'alert'), 'ink b e'))),
    h('p', null, `${number(missed)} missed, ${number(it.right)} correct, ${plural(it.flagged - it.right, 'false alert')}.`),
    it.alerts.length > 0 && table(['Recent alerts'], it.alerts.map(one => [one])),
    h('p', { class: 'note' }, 'Customers are simulated, so fraudulent purchases are known in advance. The detector has no access to these labels.'));
}
