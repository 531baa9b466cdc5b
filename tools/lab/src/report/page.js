// Everything can be read without this: it adds a table of contents, folds, a copy button and read-outs under the pointer.
const make = (tag, properties, ...children) => { const it = Object.assign(document.createElement(tag), properties); it.append(...children); return it; };
const headings = [...document.querySelectorAll('main section > h2')];
if (headings.length > 3) {
  const links = headings.map(it => make('a', { href: '#' + it.parentNode.id }, it.textContent));
  document.querySelector('.hero').after(make('nav', { className: 'contents', ariaLabel: 'Contents' }, make('b', {}, 'Contents'), ...links));
}
for (const section of document.querySelectorAll('.folded > section')) {
  const fold = make('details', {}, make('summary', {}, section.firstChild));
  section.replaceWith(fold);
  fold.append(section);
}
const unfold = hash => { const fold = document.getElementById(hash.slice(1))?.closest('details'); if (fold) fold.open = true; };
addEventListener('click', e => unfold(e.target.hash ?? ''));
unfold(location.hash);
const tip = Object.assign(document.createElement('div'), { id: 'tip', hidden: true });
document.body.append(tip);
const show = (text, e) => {
  tip.textContent = text; tip.hidden = false;
  const w = document.documentElement.clientWidth, x = e.clientX + 14;
  tip.style.left = scrollX + Math.max(4, x + tip.offsetWidth > w ? e.clientX - tip.offsetWidth - 14 : x) + 'px';
  tip.style.top = e.pageY + 16 + 'px';
};
for (const t of document.querySelectorAll('.plot title')) {          // marks with a text of their own
  const mark = t.parentNode, text = t.textContent;
  mark.setAttribute('aria-label', text); t.remove();
  mark.onpointermove = e => { e.stopPropagation(); show(text, e); };
  mark.onpointerleave = () => tip.hidden = true;
}
const data = JSON.parse(document.getElementById('data')?.textContent || '{}');
for (const svg of document.querySelectorAll('svg[data-series]')) {   // series: value at the pointer
  const name = svg.dataset.series, dot = name.lastIndexOf('.'), key = name.slice(dot + 1);
  const s = data.systems.find(s => s.id == name.slice(0, dot)).median.timeline;
  svg.onpointermove = e => {
    const b = svg.getBoundingClientRect(), v = s[key], i = Math.floor((e.clientX - b.left) / b.width * v.length);
    if (v[i] == null) return tip.hidden = true;
    show(`${(s.from_s + i * s.step_s).toFixed(2)} s   ${v[i].toLocaleString('en')} ${key == 'acked_per_s' ? 'records/s' : 'ms'}`, e);
  };
  svg.onpointerleave = () => tip.hidden = true;
}
for (const pre of document.querySelectorAll('[data-copy]')) {
  const text = pre.textContent, b = Object.assign(document.createElement('button'), { textContent: 'Copy', type: 'button' });
  b.onclick = async () => {
    try { await navigator.clipboard.writeText(text); b.textContent = 'Copied'; }
    catch { getSelection().selectAllChildren(pre.firstChild.parentNode); b.textContent = 'Selected'; }
    setTimeout(() => b.textContent = 'Copy', 1600);
  };
  pre.append(b);
}

addEventListener('beforeprint', () => document.querySelectorAll('details').forEach(d => d.open = true));
