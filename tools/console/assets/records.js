// Records of a topic: read, found, followed, opened, written. All of it is strangers' text, and only ever set as text.
import { bytes, command, copy, h, number, plural } from './draw.js';
import { save, saveRecords } from './download.js';
import { formatTime, formatZonedTime, parseInteger, parseTime } from './input.js';
import { link, route } from './navigation.js';
import { quote } from './parts.js';
import { ask, change, mayChange, read } from './talk.js';

const SHOWN = 30, FOUND = 100, KEPT = 1000, HEX_BYTES = 65536;

/// Text with what was looked for marked.
function marked(text, find) {
  if (!find) return text;
  return text.split(find).flatMap((part, index) => index ? [h('mark', null, find), part] : [part]);
}
const raw = value => value == null ? new Uint8Array() : typeof value === 'string' ? new TextEncoder().encode(value) : Uint8Array.from(atob(value.base64), it => it.charCodeAt(0));
function short(value, limit = 24) {
  if (value == null) return h('span', { class: 'z' }, 'null');
  if (typeof value === 'string') return value;
  const data = raw(value);
  return [...data.slice(0, limit)].map(it => it.toString(16).padStart(2, '0')).join(' ') + (data.length > limit ? ' …' : '');
}

/// The same JSON with line breaks. Numbers keep every digit: nothing is parsed and written again.
function pretty(text, find) {
  JSON.parse(text);
  const tokens = text.match(/"(?:[^"\\]|\\.)*"|[{}[\],:]|[^\s"{}[\],:]+/g), parts = [];
  let depth = 0;
  const line = () => '\n' + '  '.repeat(depth);
  tokens.forEach((token, index) => {
    const next = tokens[index + 1];
    if (token === '{' || token === '[') { depth++; parts.push(token, next === '}' || next === ']' ? '' : line()); }
    else if (token === '}' || token === ']') { depth--; parts.push('{['.includes(tokens[index - 1]) ? '' : line(), token); }
    else if (token === ',') parts.push(',', line());
    else if (token === ':') parts.push(': ');
    else parts.push(next === ':' ? h('i', null, marked(token, find)) : marked(token, find));
  });
  return parts.flat();
}
function hex(data, limit = HEX_BYTES) {
  const rows = [];
  for (let at = 0; at < Math.min(data.length, limit); at += 16) {
    const row = [...data.slice(at, at + 16)];
    rows.push(`${at.toString(16).padStart(6, '0')}  ${row.map(it => it.toString(16).padStart(2, '0')).join(' ').padEnd(48)} ${row.map(it => it > 31 && it < 127 ? String.fromCharCode(it) : '.').join('')}`);
  }
  return rows.join('\n') + (data.length > limit ? '\n…' : '');
}
export function records(root, topic, partitions) {
  let reading, request, found = [], positions = {}, opened;
  const choice = (type, name, value, text, on) => h('label', null, h('input', { type, name, value, checked: on }), text);
  const partition = h('select', { id: 'partition' }, h('option', { value: '' }, `all ${partitions}`), Array.from({ length: Math.min(partitions, 1000) }, (_, it) => h('option', null, it)));
  const place = h('input', { type: 'text', id: 'place', hidden: true, 'aria-label': 'Offset or time' });
  const starts = h('div', { class: 'a1', role: 'radiogroup', 'aria-label': 'Start' }, choice('radio', 'start', 'newest', 'newest first', true), choice('radio', 'start', 'oldest', 'oldest first'),
    choice('radio', 'start', 'offset', 'at an offset'), choice('radio', 'start', 'time', 'at a time'), choice('radio', 'start', 'follow', 'live tail'), place);
  const find = h('input', { type: 'search', id: 'find', 'aria-label': 'Find' });
  const looks = h('span', { class: 'a1', role: 'group', 'aria-label': 'Search in' }, ['key', 'value', 'headers'].map(it => choice('checkbox', 'look', it, it, true)));
  const uncommitted = h('input', { type: 'checkbox', id: 'uncommitted' });
  const isolation = () => uncommitted.checked ? 'uncommitted' : 'committed';
  const consume = () => `janus consume ${topic}${uncommitted.checked ? ' --isolation uncommitted' : ''}`;
  const form = h('form', { class: 'ask' }, h('label', { class: 'q', for: 'partition' }, 'Partition'), h('div', { class: 'a1' }, partition, h('label', null, uncommitted, 'include open and aborted transactions')),
    h('span', { class: 'q' }, 'Start'), starts,
    h('label', { class: 'q', for: 'find' }, 'Find'), h('div', { class: 'a1' }, find, looks, h('button', { type: 'submit' }, 'Read')));
  const words = h('span', { role: 'status' }), stop = h('button', { type: 'button', hidden: true }, 'Stop'), bar = h('i');
  const reach = h('div', { class: 'reach', role: 'progressbar', 'aria-label': 'Records read', hidden: true }, bar);
  const more = h('button', { type: 'button', hidden: true }, 'More'), take = h('button', { type: 'button', hidden: true }, 'Download results');
  const body = h('tbody'), typed = h('div');
  const list = h('div', { class: 'scroll' }, h('table', { class: 'found' }, h('colgroup', null, h('col', { class: 'c-time' }), h('col', { class: 'wide c-part' }), h('col', { class: 'c-offset' }), h('col', { class: 'wide c-key' }), h('col')),
    h('thead', null, h('tr', null, h('th', { scope: 'col' }, 'Time'), h('th', { scope: 'col', class: 'wide r' }, 'Partition'), h('th', { scope: 'col', class: 'r' }, 'Offset'), h('th', { scope: 'col', class: 'wide' }, 'Key'), h('th', { scope: 'col' }, 'Value'))), body));

  const start = () => form.elements.start.value, key = it => `${it.partition}/${it.offset}`;
  const address = it => link('topic', topic, it.partition, it.offset);
  const row = it => h('tr', { 'data-at': key(it) }, h('th', { scope: 'row' }, h('a', { href: address(it) }, it.at_ms < 0 ? 'no timestamp' : formatTime(it.at_ms))), h('td', { class: 'wide r' }, it.partition),
    h('td', { class: 'r' }, number(it.offset)), h('td', { class: 'wide' }, it.key == null ? '' : marked([short(it.key)].flat()[0], typeof it.key === 'string' && find.value)),
    h('td', null, typeof it.value === 'string' ? marked(it.value.slice(0, 600), find.value) : short(it.value)));

  function wanted() {
    const from = { offset: () => ({ offset: parseInteger(place.value, 'Offset') }), time: () => ({ time: parseTime(place.value) }) }[start()]?.() ?? start();
    return { topic, partition: partition.value === '' ? null : Number(partition.value), start: from, isolation: isolation(), find: find.value, look_in: [...looks.querySelectorAll('input:checked')].map(it => it.value), limit: find.value ? FOUND : SHOWN };
  }
  function terminal() {
    const at = { newest: ` --offset -${SHOWN} --until-end`, oldest: ` --from-beginning --max ${SHOWN}`, offset: ` --offset ${request.start.offset} --max ${SHOWN}`, time: ` --offset @${new Date(request.start.time ?? 0).toISOString()} --max ${SHOWN}`, follow: '' }[start()];
    typed.replaceChildren(command(`${consume()}${partition.value && ` --partition ${partition.value}`}${find.value ? ` --from-beginning --until-end --format '%t %p %o %k %v %h' | grep -F -e ${quote(find.value)}` : at}`));
  }
  async function run(goOn) {
    reading?.abort();
    const mine = reading = new AbortController();
    words.className = '';
    if (!goOn) {
      found = []; positions = {}; body.replaceChildren(); take.hidden = true;
      try { request = wanted(); terminal(); } catch (error) {
        more.hidden = stop.hidden = reach.hidden = true; typed.replaceChildren();
        words.className = 'trouble'; words.textContent = error.message;
        return;
      }
    }
    const { offset, time } = request.start, from = time != null ? ` from ${formatZonedTime(time)}` : offset != null ? ` from offset ${number(offset)}` : '';
    const follows = request.start === 'follow', begun = performance.now();
    more.hidden = true; stop.hidden = false; reach.hidden = !request.find || follows; words.textContent = follows ? 'Waiting for new records' : 'Reading';
    let passed = 0;
    try {
      for await (const told of read({ ...request, positions }, mine.signal)) {
        if (!root.isConnected) mine.abort();
        if (told.records?.length) {
          found = follows ? [...told.records, ...found].slice(0, KEPT) : [...found, ...told.records];
          const rows = told.records.map(row);
          follows ? body.prepend(...rows) : body.append(...rows);
          while (body.rows.length > KEPT) (follows ? body.lastChild : body.firstChild).remove();
        }
        if (told.passed_over) passed += told.passed_over;
        if (told.progress) {
          const { read: done, of } = told.progress, share = of ? done / of : 1, left = (performance.now() - begun) * (1 / Math.max(share, .001) - 1) / 1000;
          bar.style.width = `${100 * share}%`; reach.ariaValueNow = Math.round(100 * share);
          if (request.find) words.replaceChildren(h('b', null, `${number(found.length)} found`), `, ${number(done)} of ${plural(of, 'record')} scanned${from}` + (share < 1 && left > 1 ? `, ${Math.ceil(left)} s remaining` : ''));
        }
        if (follows) words.replaceChildren(h('b', null, `${number(found.length)} new`), passed ? `; ${number(passed)} skipped to keep up` : '');
        if (told.end) { positions = told.end.positions; more.hidden = !Object.keys(positions).length; if (!request.find) words.textContent = (found.length ? plural(found.length, 'record') : 'No records') + from; }
        if (told.failed) throw new Error(told.failed);
      }
    } catch (error) { if (error.name !== 'AbortError') { words.className = 'trouble'; words.textContent = error.message; } }
    if (mine === reading) { stop.hidden = true; take.hidden = !found.length; }
  }

  /// Opens the record that the address names, in its place.
  async function open() {
    const [kind, name, at, offset] = route();
    opened?.remove(); body.querySelector('.is')?.classList.remove('is');
    if (kind !== 'topic' || name !== topic || offset == null) return;
    opened = h('tr', { class: 'opened' }, h('td', { colspan: 5 }, 'Reading'));
    const mine = opened, place = body.querySelector(`[data-at="${CSS.escape(at)}/${CSS.escape(offset)}"]`);
    place ? (place.classList.add('is'), place.after(mine)) : (body.prepend(mine), root.scrollIntoView());
    try { mine.firstChild.replaceChildren(record(await ask({ ask: 'record', topic, partition: parseInteger(at, 'Partition'), offset: parseInteger(offset, 'Offset'), isolation: isolation() }))); }
    catch (error) { mine.firstChild.textContent = error.message; }
  }
  function record(it) {
    const text = typeof it.value === 'string' ? it.value : null, shown = h('pre');
    const looks = { JSON: () => pretty(text, find.value), Text: () => it.value == null ? 'null (tombstone)' : marked(text ?? new TextDecoder('latin1').decode(raw(it.value)), find.value), Hex: () => hex(raw(it.value)) };
    const buttons = Object.keys(looks).map(look => h('button', { type: 'button', onclick: () => choose(look) }, look));
    const choose = look => {
      try { shown.replaceChildren(...[looks[look]()].flat()); } catch { if (look === 'JSON') { buttons[0].disabled = true; return choose(text == null && it.value != null ? 'Hex' : 'Text'); } }
      shown.classList.toggle('hex', look === 'Hex');
      buttons.forEach(button => button.setAttribute('aria-pressed', button.textContent === look));
    };
    choose('JSON');
    const fact = (name, ...values) => [h('dt', null, name), h('dd', null, values)];
    return h('div', { class: 'record' }, h('div', { class: 'does', role: 'group', 'aria-label': 'Show the value as' }, buttons,
      h('button', { type: 'button', onclick: event => copy(event.target, text ?? hex(raw(it.value), Infinity)) }, 'Copy value'), h('button', { type: 'button', onclick: event => copy(event.target, location.href) }, 'Copy link'),
      h('button', { type: 'button', onclick: () => save(`${topic}-${it.partition}-${it.offset}`, [raw(it.value)]) }, 'Download'), h('a', { href: link('topic', topic) }, 'Close')), shown,
      h('dl', { class: 'facts' }, fact('Timestamp', it.at_ms < 0 ? 'none' : `${formatZonedTime(it.at_ms)} (${it.by_log ? 'LogAppendTime' : 'CreateTime'})`),
        fact('Position', `partition ${it.partition}, offset ${number(it.offset)}`), fact('Key', it.key == null ? 'none' : short(it.key, HEX_BYTES)),
        it.headers.length > 0 && fact('Headers', it.headers.map(([name, value]) => h('div', null, name, ': ', short(value, HEX_BYTES)))), fact('Size', bytes(it.bytes))),
      command(`${consume()} --partition ${it.partition} --offset ${it.offset} --max 1`));
  }

  form.onsubmit = event => { event.preventDefault(); run(); };
  starts.onchange = event => {
    if (event.target === place) return;
    place.hidden = !['offset', 'time'].includes(start());
    if (start() === 'time') place.value = formatTime(Date.now() - 3600e3).slice(0, 16);
    if (start() === 'offset') place.value = '0';
    place.hidden ? run() : place.focus();
  };
  partition.onchange = () => run();
  uncommitted.onchange = () => run().then(open);
  stop.onclick = () => reading.abort();
  more.onclick = () => run(true);
  take.onclick = async () => {
    const chosen = found, label = take.textContent;
    take.disabled = true;
    try { await saveRecords(request, chosen, done => take.textContent = `Downloading ${number(done)} of ${number(chosen.length)}`); }
    catch (error) { words.className = 'trouble'; words.textContent = `Nothing was downloaded: ${error.message}`; }
    take.disabled = false; take.textContent = label;
  };
  const listener = () => root.isConnected ? open() : removeEventListener('hashchange', listener);
  addEventListener('hashchange', listener);
  root.className = 'body';
  root.append(form, h('div', { class: 'under' }, words, h('span', { class: 'does' }, stop, take), reach), list, h('div', null, more), mayChange ? writer(topic, run) : '', h('div', { class: 'say' }, h('h3', null, 'Equivalent command'), typed));
  run().then(open);
}

/// Writes one record.
function writer(topic, written) {
  const key = h('input', { type: 'text', 'aria-label': 'Key', placeholder: 'key (optional)' }), value = h('textarea', { rows: 3, 'aria-label': 'Value', placeholder: 'value' });
  const said = h('span', { role: 'status' }), form = h('form', { class: 'ask' }, h('span', { class: 'q' }, 'Key'), h('div', { class: 'a1' }, key), h('span', { class: 'q' }, 'Value'), h('div', { class: 'a1' }, value, h('button', { type: 'submit' }, 'Produce'), said));
  form.onsubmit = async event => {
    event.preventDefault();
    try { const it = await change({ change: 'produce', topic, key: key.value || null, value: value.value }); said.textContent = `partition ${it.partition}, offset ${number(it.offset)}`; written(); }
    catch (error) { said.textContent = error.message; }
  };
  return h('details', null, h('summary', null, 'Produce a record'), form);
}
