// URL fragments such as `#topic/orders`, and the navigation bar.
import { h } from './draw.js';

/** @import { View } from './types.js' */

/** The label of each tab, its route, and the route of its detail pages. */
const TABS = [
  ['Overview', ''], ['Brokers', 'brokers', 'broker'], ['Controllers', 'controllers'], ['Mode', 'mode'], ['Failovers', 'failovers'],
  ['Topics', 'topics', 'topic'], ['Groups', 'groups', 'group'], ['Transactions', 'transactions'], ['Clients', 'clients', 'client'], ['Mirrors', 'mirrors'], ['Users', 'users'], ['ACLs', 'acls'], ['Shop demo', 'shop'],
];

/** @param {...(string | number)} words */
export const link = (...words) => '#' + words.map(encodeURIComponent).join('/');

/** The parts of the current URL fragment. A part that is not percent-encoded is taken literally. */
export function route() {
  return location.hash.slice(1).split('/').map(word => {
    try {
      return decodeURIComponent(word);
    } catch {
      return word;
    }
  });
}

/** @param {View | undefined} view */
export function navigation(view) {
  const [current] = route();
  const tabs = TABS.filter(([, name]) => name !== 'shop' || view?.shop);
  return h('nav', { id: 'tabs', 'aria-label': 'Pages' }, tabs.map(([label, ...routes]) =>
    h('a', { href: link(routes[0]), 'aria-current': routes.includes(current) && 'page' }, label)));
}
