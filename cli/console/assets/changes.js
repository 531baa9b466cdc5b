// Buttons and forms that change the cluster. What destroys something asks for its name.
import { h, number, plural, section, table } from './draw.js';
import { ask, change, mayChange } from './talk.js';

/// A place for a form that looks after itself.
export const control = (kind, ...words) => h('div', { 'data-keep': [kind, ...words].map(encodeURIComponent).join('/') });

/// A button that makes one change and says when that failed.
export function act(word, what, label) {
  const onclick = async event => {
    const button = event.currentTarget;
    button.disabled = true;
    try { await change(what); } catch (error) { alert(error.message); }
    button.disabled = false;
  };
  return h('button', { type: 'button', 'aria-label': label, onclick }, word);
}

/// Does it when the button is pressed; says what came of it beside it.
function row(root, question, inputs, word, what) {
  const said = h('span', { role: 'status' }), button = h('button', { type: 'submit' }, word);
  const form = h('form', { class: 'ask' }, h('span', { class: 'q' }, question), h('div', { class: 'a1' }, inputs, button, said));
  form.onsubmit = async event => {
    event.preventDefault();
    const wanted = what();
    if (!wanted) return;
    button.disabled = true; said.textContent = 'Applying…';
    try { said.textContent = (await change(wanted)).done; } catch (error) { said.textContent = error.message; }
    button.disabled = false;
  };
  root.append(form);
}
const input = (label, value, size) => h('input', { type: 'text', 'aria-label': label, placeholder: label, value, size });

/// Times and sizes of settings as people say them. What does not come out even stays as it is.
function words(name, value) {
  if (value == null) return '–';
  const even = (units, least) => { const it = units.find(([size]) => Number(value) % size === 0 && Number(value) >= size); return it && Number(value) >= least ? `${Number(value) / it[0]} ${Number(value) === it[0] ? it[1].replace(/s$/, '') : it[1]}` : value; };
  if (value === '9223372036854775807') return 'no limit';
  if (name.endsWith('.ms')) return Number(value) < 0 ? 'no limit' : even([[864e5, 'days'], [36e5, 'hours'], [6e4, 'minutes'], [1e3, 'seconds']], 1e3);
  if (name.endsWith('.bytes')) return Number(value) < 0 ? 'no limit' : even([[2 ** 30, 'GiB'], [2 ** 20, 'MiB'], [2 ** 10, 'KiB']], 1024);
  return value || '–';
}

export const forms = {
  find(root) {
    const text = h('input', { type: 'search', 'aria-label': 'Filter by name', placeholder: 'Filter by name', value: decodeURIComponent(location.hash.split('/')[1] ?? '') });
    text.oninput = () => location.replace('#topics/' + encodeURIComponent(text.value));
    root.append(text); text.focus();
  },
  create(root) {
    const name = input('name'), partitions = input('partitions', null, 8), replicas = input('replicas', null, 8), box = h('details', null, h('summary', null, 'Create a topic or rebalance the cluster'));
    const count = it => it.value ? Number(it.value) : null;
    row(box, 'Create', [name, partitions, replicas], 'Create', () => name.value && { change: 'create_topic', name: name.value, partitions: count(partitions), replication_factor: count(replicas) });
    row(box, 'Replicas', 'Distribute replicas evenly across brokers.', 'Balance', () => ({ change: 'balance' }));
    row(box, 'Leaders', 'Move leadership to the preferred replicas.', 'Elect', () => ({ change: 'elect', topic: null }));
    const broker = input('broker', null, 8);
    row(box, 'Drain', [broker], 'Drain broker', () => broker.value && { change: 'drain', broker: Number(broker.value) });
    root.append(box);
  },
  topic(root, topic, partitions) {
    const count = input('partitions', Number(partitions) + 1, 8), to = input('brokers, such as 1,2,3', null, 20), key = input('setting'), value = input('value (empty to reset)');
    row(root, 'Partitions', [count], 'Increase', () => ({ change: 'add_partitions', topic, count: Number(count.value) }));
    row(root, 'Configure', [key, value], 'Set', () => key.value && { change: 'configure', topic, configs: { [key.value]: value.value || null } });
    row(root, 'Move to', [to], 'Move', () => to.value && { change: 'move', topic, to: to.value.split(',').map(Number) });
    row(root, 'Leaders', [], 'Elect preferred leaders', () => ({ change: 'elect', topic }));
    row(root, 'Delete', 'Delete the topic and all its records.', 'Delete', () => prompt(`This permanently deletes ${topic} and all its records. Type the topic name to confirm.`) === topic && { change: 'delete_topic', name: topic });
  },
  async settings(root, topic) {
    root.className = 'body';
    root.append('Loading…');
    try {
      const all = await ask({ ask: 'config', topic }), cells = it => [it.name, words(it.name, it.value), it.set_by ?? 'default', words(it.name, it.default)];
      const columns = ['Setting', 'Value', 'Source', '~Default'], set = all.filter(it => it.set_by), rest = all.filter(it => !it.set_by);
      root.replaceChildren(set.length ? table(columns, set.map(cells)) : h('p', null, 'This topic has no configuration overrides.'),
        h('details', null, h('summary', null, `Default settings (${rest.length})`), table(['Setting', 'Value'], rest.map(it => [it.name, words(it.name, it.value)]))));
    } catch (error) { root.textContent = error.message; }
  },
  /// Shows where a group would go on, and what it would read again or pass over.
  reset(root, group, ...topics) {
    const topic = h('select', { 'aria-label': 'Topic' }, topics.map(it => h('option', null, it))), to = input('earliest, latest, an offset, -1h, @2026-12-17T08:00', 'earliest', 36);
    const shown = h('div'), said = h('span', { role: 'status' }), look = h('button', { type: 'submit' }, 'Preview'), form = h('form', { class: 'ask' }, h('span', { class: 'q' }, 'Topic'), h('div', { class: 'a1' }, topic), h('span', { class: 'q' }, 'To'), h('div', { class: 'a1' }, to, look, said));
    form.onsubmit = async event => {
      event.preventDefault(); said.textContent = ''; shown.replaceChildren();
      try {
        const plan = await ask({ ask: 'plan_reset', group, topic: topic.value, partition: null, to: to.value }), moved = plan.map(it => (it.before ?? 0) - it.after);
        const again = moved.filter(it => it > 0).reduce((a, b) => a + b, 0), over = -moved.filter(it => it < 0).reduce((a, b) => a + b, 0);
        const go = h('button', { type: 'button' }, 'Reset offsets');
        go.onclick = async () => { try { said.textContent = (await change({ change: 'reset_offsets', group, topic: topic.value, partition: null, to: to.value })).done; shown.replaceChildren(); } catch (error) { said.textContent = error.message; } };
        shown.replaceChildren(h('p', null, `The group would reprocess ${plural(again, 'record')} and skip ${number(Math.abs(over))}.`),
          table(['Partition', '>Current offset', '>New offset'], plan.map(it => [it.partition, it.before == null ? '–' : number(it.before), number(it.after)])), mayChange ? go : h('p', { class: 'note' }, 'The console is read-only. Restart it with --allow-changes to reset offsets.'));
      } catch (error) { said.textContent = error.message; }
    };
    root.className = 'body';
    root.append(form, shown);
  },
};
