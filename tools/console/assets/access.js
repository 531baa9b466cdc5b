// SCRAM users and ACLs. Both pages are read-only.
import { h, number, table } from './draw.js';
import { link } from './navigation.js';
import { badge, heading, list, total } from './parts.js';

/** @import { Listing, Page } from './types.js' */
/** @typedef {{ name: string, credentials: [string, number][] }} User */
/** @typedef {{ principal: string, permission: string, operation: string, resource_type: string, name: string, pattern_type: string, host: string }} Acl */

/** Users and ACLs rarely change. */
const INTERVAL_MS = 10e3;

/** @returns {Page<Listing<User>>} */
export const users = (find = '') => ({
  name: 'Users',
  question: { ask: 'users', find },
  intervalMs: INTERVAL_MS,
  draw: (_, listing) => [
    heading('Users', [['Total', total(listing)]],
      h('p', { class: 'note' }, 'The cluster stores only SCRAM users. Principals that authenticate with a certificate, PLAIN or OAuth are not listed.')),
    list(listing, { route: 'users', find, title: 'SCRAM users', noun: 'user', hint: 'Filter by name', empty: ['The cluster has no SCRAM users. Add one with ', h('code', null, 'janus users create'), '.'] },
      rows => table(['User', 'Mechanisms', '>Permissions'], rows.map(it => [
        it.name, it.credentials.map(([mechanism, iterations]) => h('div', null, h('span', { class: 'mechanism' }, mechanism), ' ', h('span', { class: 'note wide' }, `${number(iterations)} iterations`))),
        h('a', { href: link('acls', `User:${it.name}`) }, 'ACLs'),
      ]), 'names')),
  ],
});

/** @param {Acl} acl */
function resource({ resource_type, pattern_type, name }) {
  const pattern = pattern_type === 'Prefixed' ? 'with prefix ' : pattern_type === 'Literal' ? '' : `${pattern_type} `;
  return h('span', null, h('span', { class: 'z' }, `${resource_type} ${pattern}`), name);
}

/** @returns {Page<Listing<Acl>>} */
export const acls = (find = '') => ({
  name: 'ACLs',
  question: { ask: 'acls', find },
  intervalMs: INTERVAL_MS,
  draw: (_, listing) => [
    heading('ACLs', [['Total', total(listing)]],
      h('p', { class: 'note' }, 'Deny takes precedence over Allow. The ACLs of User:* apply to every user, and super users need none.')),
    list(listing, { route: 'acls', find, title: 'All ACLs', noun: 'ACL', hint: 'Filter by any column', empty: ['The cluster has no ACLs. Add one with ', h('code', null, 'janus acls add'), '.'] },
      rows => table(['Principal', 'Permission', 'Operation', 'Resource', 'Host'], rows.map(it => [
        it.principal, badge(it.permission === 'Allow' ? 'yes' : 'no', it.permission), it.operation, resource(it), it.host,
      ]), 'names acls')),
  ],
});
