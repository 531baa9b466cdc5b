// Saves records as files.
import { h } from './draw.js';
import { ask } from './talk.js';

/**
 * @param {string} name
 * @param {BlobPart[]} parts
 */
export function save(name, parts) {
  const url = URL.createObjectURL(new Blob(parts));
  h('a', { href: url, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(url), 60e3);
}

/**
 * Saves records as lines of JSON. The list has only the start of a long value, so such a record is fetched again.
 * If that fails, no file is saved.
 * @param {{ topic: string, isolation: string }} source
 * @param {{ partition: number, offset: number, cut: boolean }[]} records
 * @param {(done: number) => void} progress
 */
export async function saveRecords({ topic, isolation }, records, progress) {
  const lines = [];
  for (const record of records) {
    const { partition, offset } = record;
    const whole = record.cut ? await ask({ ask: 'record', topic, partition, offset, isolation }) : record;
    // Unlike a string, a blob need not stay in memory.
    lines.push(new Blob([JSON.stringify(whole), '\n']));
    progress(lines.length);
  }
  save(`${topic}.ndjson`, lines);
}
