// The clients that push metrics, and the series of one client ID.
import { duration, h, number, table } from './draw.js';
import { link } from './navigation.js';
import { heading, list, total } from './parts.js';

/** @import { Listing, Page } from './types.js' */
/** @typedef {{ client_id: string, software: string[], instances: number, series: number, age_ms: number }} Client */
/** @typedef {{ name: string, labels: string, instance: string, value: number, age_ms: number }} Series */

const NONE = 'No client has pushed metrics. Clients push what a subscription asks for, which kafka-configs creates with --entity-type client-metrics.';

/** @returns {Page<Listing<Client>>} */
export const clients = (find = '') => ({
  name: 'Clients',
  question: { ask: 'clients', find },
  draw: (_, listing) => [
    heading('Clients', [['Client IDs', total(listing)]]),
    list(listing, { route: 'clients', find, title: 'Clients that push metrics', noun: 'client', hint: 'Filter by client ID or library', empty: NONE },
      rows => table(['Client ID', '~Library', '>Instances', '~>Series', '>Last push'], rows.map(it => [
        h('a', { href: link('client', it.client_id) }, it.client_id || '(none)'), it.software.join(', '), number(it.instances), number(it.series), `${duration(it.age_ms)} ago`,
      ]), 'names')),
  ],
});

/** @returns {Page<Listing<Series>>} */
export const client = (id = '', find = '') => ({
  name: `Client ${id}`,
  question: { ask: 'client', id, find },
  draw: (_, listing) => [
    heading(`Client ${id}`, [['Series', total(listing)]]),
    list(listing, { route: ['client', id], find, title: 'Metrics', noun: 'metric', hint: 'Filter by name, label or instance', empty: 'No broker has metrics of this client.' },
      rows => table(['Metric', '~Labels', '~Instance', '>Value', '~>Pushed'], rows.map(it => [
        it.name, it.labels || '–', it.instance, it.value.toLocaleString('en', { maximumFractionDigits: 3 }), `${duration(it.age_ms)} ago`,
      ]), 'names')),
  ],
});
