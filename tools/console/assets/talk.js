// What the page asks, changes and reads. Errors are the server's words.

const rights = document.body.dataset.rights.split(' ');
/// Whether this page may change the cluster, and break its servers.
export const mayChange = rights.includes('change'), mayBreak = rights.includes('break'), mayCut = rights.includes('cut');

async function send(path, body, signal) {
  let response;
  try { response = await fetch(path, { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body), signal }); }
  catch (error) { throw error.name === 'AbortError' ? error : new Error('cannot reach the console; check that it is still running'); }
  if (response.ok) return response;
  const answer = await response.json().catch(() => null);
  throw new Error(answer?.error ?? response.statusText);
}
export const ask = async question => (await send('ask', question)).json();
export async function change(what) {
  const result = await (await send('change', what)).json();
  dispatchEvent(new Event('clusterchange'));
  return result;
}

/// Records and progress, as they are found.
export async function* read(wanted, signal) {
  const reader = (await send('read', wanted, signal)).body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ''; ;) {
    const { done, value } = await reader.read();
    if (done) return;
    const lines = (rest + value).split('\n');
    rest = lines.pop();
    for (const line of lines) yield JSON.parse(line);
  }
}
