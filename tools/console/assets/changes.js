// Buttons and forms that change the cluster. What destroys something asks for its name.
import { h, number, plural, table } from './draw.js';
import { formatZonedTime, parseBrokers, parseInteger, parsePosition } from './input.js';
import { ask, change, mayChange } from './talk.js';

const INT16_MAX = 2 ** 15 - 1, INT32_MAX = 2 ** 31 - 1;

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
    try {
      const wanted = what();
      if (!wanted) return;
      button.disabled = true; said.className = ''; said.textContent = 'Applying…';
      said.textContent = (await change(wanted)).done;
    } catch (error) { said.className = 'trouble'; said.textContent = error.message; }
    button.disabled = false;
  };
  root.append(form);
}
const input = (label, value, size) => h('input', { type: 'text', 'aria-label': label, placeholder: label, value, size });

export const forms = {
  create(root) {
    const name = input('name'), partitions = input('partitions', null, 8), replicas = input('replicas', null, 8), box = h('details', null, h('summary', null, 'Create a topic or rebalance the cluster'));
    const count = (it, field, max) => it.value.trim() ? parseInteger(it.value, field, max) : null;
    row(box, 'Create', [name, partitions, replicas], 'Create', () => name.value && { change: 'create_topic', name: name.value, partitions: count(partitions, 'Partitions', INT32_MAX), replication_factor: count(replicas, 'Replicas', INT16_MAX) });
    row(box, 'Replicas', 'Distribute replicas evenly across brokers.', 'Balance', () => ({ change: 'balance' }));
    row(box, 'Leaders', 'Move leadership to the preferred replicas.', 'Elect', () => ({ change: 'elect', topic: null }));
    const broker = input('broker', null, 8);
    row(box, 'Drain', [broker], 'Drain broker', () => broker.value && { change: 'drain', broker: parseInteger(broker.value, 'Broker', INT32_MAX) });
    root.append(box);
  },
  topic(root, topic, partitions) {
    const count = input('partitions', Number(partitions) + 1, 8), to = input('brokers, such as 1,2,3', null, 20), key = input('setting'), value = input('value (empty to reset)');
    row(root, 'Partitions', [count], 'Increase', () => ({ change: 'add_partitions', topic, count: parseInteger(count.value, 'Partitions', INT32_MAX) }));
    row(root, 'Configure', [key, value], 'Set', () => key.value && { change: 'configure', topic, configs: { [key.value]: value.value || null } });
    row(root, 'Move to', [to], 'Move', () => to.value && { change: 'move', topic, to: parseBrokers(to.value) });
    row(root, 'Leaders', [], 'Elect preferred leaders', () => ({ change: 'elect', topic }));
    row(root, 'Delete', 'Delete the topic and all its records.', 'Delete', () => prompt(`This permanently deletes ${topic} and all its records. Type the topic name to confirm.`) === topic && { change: 'delete_topic', name: topic });
  },
  /// Shows where a group would go on, and what it would read again or pass over.
  reset(root, group, ...topics) {
    const topic = h('select', { 'aria-label': 'Topic' }, topics.map(it => h('option', null, it))), to = input('earliest, latest, an offset, -1h or a time', 'earliest', 36);
    const shown = h('div', { class: 'body' }), said = h('span', { role: 'status' }), look = h('button', { type: 'submit' }, 'Preview'), form = h('form', { class: 'ask' }, h('span', { class: 'q' }, 'Topic'), h('div', { class: 'a1' }, topic), h('span', { class: 'q' }, 'To'), h('div', { class: 'a1' }, to, look, said));
    form.onsubmit = async event => {
      event.preventDefault(); said.className = said.textContent = ''; shown.replaceChildren();
      try {
        // The button applies what was previewed, even if the fields have changed since.
        const { position, timeMs } = parsePosition(to.value), reset = { group, topic: topic.value, partition: null, to: position };
        const plan = await ask({ ask: 'plan_reset', ...reset }), moved = plan.map(it => (it.before ?? 0) - it.after);
        const again = moved.filter(it => it > 0).reduce((a, b) => a + b, 0), over = -moved.filter(it => it < 0).reduce((a, b) => a + b, 0);
        const go = h('button', { type: 'button' }, 'Reset offsets');
        go.onclick = async () => { try { said.textContent = (await change({ change: 'reset_offsets', ...reset })).done; shown.replaceChildren(); } catch (error) { said.textContent = error.message; } };
        shown.replaceChildren(h('p', null, timeMs != null && `Reset to ${formatZonedTime(timeMs)}. `, `The group would reprocess ${plural(again, 'record')} and skip ${number(Math.abs(over))}.`),
          table(['Partition', '>Current offset', '>New offset'], plan.map(it => [it.partition, it.before == null ? '–' : number(it.before), number(it.after)])), mayChange ? h('p', null, go) : h('p', { class: 'note' }, 'The console is read-only. Restart it with --allow-changes to reset offsets.'));
      } catch (error) { said.className = 'trouble'; said.textContent = error.message; }
    };
    root.className = 'body';
    root.append(form, shown);
  },
};
