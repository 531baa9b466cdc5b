// Parses the numbers and times that users type. Text with two possible meanings is rejected with both.

const MONTHS = ['january', 'february', 'march', 'april', 'may', 'june', 'july', 'august', 'september', 'october', 'november', 'december'];
const TIME_OF_DAY = /(?:^|T|,?\s+(?:at\s+)?)(\d{1,2}):(\d\d)(?::(\d\d)(?:[.,](\d{1,9}))?)?\s*([ap]m)?\s*(z|utc|gmt)?(?:([+-])(\d\d?)(?::?(\d\d))?)?$/i;
const MINUTE_MS = 60e3, DAY_MS = 86400e3;

/**
 * A non-negative integer, with or without thousands separators.
 * @param {string} input
 * @param {string} field Begins the error message.
 * @param {number} [max]
 */
export function parseInteger(input, field, max = Number.MAX_SAFE_INTEGER) {
  const text = input.trim(), digits = text.replace(/\D/g, '');
  if (!text) throw new Error(`${field}: enter a number.`);
  // The console itself prints 1,000, so only the point has two meanings.
  if (/^[1-9]\d{0,2}\.\d{3}$/.test(text)) {
    throw new Error(`${field}: "${text}" is ambiguous, because the point may be a decimal mark or a thousands separator. Enter ${digits} without it.`);
  }
  if (!/^(\d+|[1-9]\d{0,2}([,.'’_\s])\d{3}(\2\d{3})*)$/.test(text)) {
    throw new Error(`${field}: "${text}" is ${/^-\d/.test(text) ? 'negative' : 'not a whole number'}.`);
  }
  if (Number(digits) > max) throw new Error(`${field}: "${text}" is too large; the maximum is ${max.toLocaleString('en')}.`);
  return Number(digits);
}

/**
 * Broker IDs, separated by commas or spaces.
 * @param {string} input
 */
export function parseBrokers(input) {
  const ids = input.split(/[\s,]+/).filter(Boolean);
  if (!ids.length) throw new Error('Brokers: enter broker IDs, such as 1,2,3.');
  if (ids.some(it => /^0\d/.test(it))) throw new Error(`Brokers: "${input.trim()}" is ambiguous, because commas and spaces separate IDs. Enter each ID without thousands separators.`);
  return ids.map(it => parseInteger(it, 'Broker', 2 ** 31 - 1));
}

/**
 * Milliseconds since 1970. The defaults are today, midnight and the browser's time zone.
 * @param {string} input
 */
export function parseTime(input) {
  const text = input.trim().replace(/^@/, '');
  /** @param {string} reason */
  const invalid = reason => new Error(`Time: "${text}" ${reason}.`);
  if (!text) throw new Error('Time: enter a time, such as 09:00 or 2026-12-25 09:00.');
  if (/^\d{12,13}$/.test(text)) return Number(text);
  if (/^\d+$/.test(text)) throw invalid('is ambiguous: it may be a date, a time of day, or seconds since 1970. Enter YYYY-MM-DD HH:MM, or milliseconds since 1970');

  const time = TIME_OF_DAY.exec(text) ?? [];
  const [suffix = '', hours = '0', minutes = '0', seconds = '0', fraction = '', half, utc, offsetSign, offsetHours = '0', offsetMinutes = '0'] = time;
  const offsetMs = utc || offsetSign ? (offsetSign === '-' ? -1 : 1) * (60 * Number(offsetHours) + Number(offsetMinutes)) * MINUTE_MS : null;
  const date = text.slice(0, text.length - suffix.length);
  const today = new Date(Date.now() + (offsetMs ?? localOffsetMs(Date.now())));
  const [year, month, day] = date ? parseDate(date, invalid) : [today.getUTCFullYear(), today.getUTCMonth() + 1, today.getUTCDate()];

  const isHourValid = half ? Number(hours) >= 1 && Number(hours) <= 12 : Number(hours) <= 23;
  if (!isHourValid || Number(minutes) > 59 || Number(seconds) > 59) throw invalid('is not a valid time of day');
  if (Number(offsetHours) > 14 || Number(offsetMinutes) > 59) throw invalid('has an invalid offset from UTC');
  if (year < 1970) throw invalid('is before 1970');
  const hour = half ? Number(hours) % 12 + (half.toLowerCase() === 'pm' ? 12 : 0) : Number(hours);
  const wallMs = Date.UTC(year, month - 1, day, hour, Number(minutes), Number(seconds), Number(fraction.padEnd(3, '0').slice(0, 3)));
  if (new Date(wallMs).getUTCMonth() !== month - 1 || new Date(wallMs).getUTCDate() !== day) throw invalid('is not a valid date');
  if (offsetMs != null) return Math.max(0, wallMs - offsetMs);

  // When the clocks change, a local time occurs twice or not at all.
  const offsets = [...new Set([wallMs - DAY_MS, wallMs + DAY_MS].map(localOffsetMs))].filter(it => localOffsetMs(wallMs - it) === it);
  if (offsets.length === 0) throw invalid('does not exist in your time zone, because the clocks went forward');
  if (offsets.length > 1) throw invalid(`is ambiguous, because the clocks went back. Append ${offsets.map(formatOffset).join(' or ')}`);
  return Math.max(0, wallMs - offsets[0]);
}

/**
 * @param {string} text
 * @param {(reason: string) => Error} invalid
 * @returns {number[]} Year, month and day.
 */
function parseDate(text, invalid) {
  const yearFirst = /^(\d{4})([-/.])(\d\d?)\2(\d\d?)$/.exec(text);
  if (yearFirst) return [yearFirst[1], yearFirst[3], yearFirst[4]].map(Number);
  const yearLast = /^(\d\d?)([-/.]) ?(\d\d?)\2 ?(\d{4}|\d\d)$/.exec(text);
  if (yearLast) {
    const [first, second, year] = [yearLast[1], yearLast[3], yearLast[4]].map(Number);
    if (yearLast[4].length === 2) throw invalid('is ambiguous, because the year has two digits. Enter YYYY-MM-DD');
    if (yearLast[2] === '.' || first > 12 || first === second) return [year, second, first];
    if (second > 12) return [year, first, second];
    throw invalid('is ambiguous, because either the day or the month may come first. Enter YYYY-MM-DD');
  }
  const named = (/^(?<day>\d\d?)\.? (?<month>[a-z]{3,})\.?,? (?<year>\d{4})$/i.exec(text) ?? /^(?<month>[a-z]{3,})\.? (?<day>\d\d?),? (?<year>\d{4})$/i.exec(text))?.groups;
  const month = named ? MONTHS.findIndex(it => it.startsWith(named.month.toLowerCase())) + 1 : 0;
  if (named && month) return [Number(named.year), month, Number(named.day)];
  throw invalid('is not a known format. Enter a time such as 09:00, 2026-12-25 09:00 or 25.12.2026 09:00');
}

/**
 * The target of an offset reset. `position` has the syntax of `janus groups reset-offsets --to`.
 * @param {string} input
 * @returns {{ position: string, timeMs?: number }}
 */
export function parsePosition(input) {
  const text = input.trim();
  if (/^(earliest|latest)$/i.test(text)) return { position: text.toLowerCase() };
  if (/^-(\d+ ?[a-z]+ ?)+$/.test(text)) return { position: text };
  // The server would read a time in its own time zone.
  if (/^@|[:/]|\d-|^\d\d?\.\d\d?\.|^\d{4}\.|\d \d{4}$|[a-z]{3}.*\d{4}/i.test(text)) {
    const timeMs = parseTime(text);
    return { position: `@${timeMs}`, timeMs };
  }
  if (/[a-z]/i.test(text)) throw new Error(`Position: "${text}" is not earliest, latest, an offset, +N, -N, an age such as -1h30m, or a time.`);
  const shift = /^[+-]/.exec(text)?.[0] ?? '';
  return { position: shift + parseInteger(text.slice(shift.length), 'Offset') };
}

/**
 * `2026-12-25 09:00:00.000` in the browser's time zone.
 * @param {number} ms
 */
export function formatTime(ms) {
  const local = new Date(ms + localOffsetMs(ms));
  // Producers may set any timestamp, including one that a Date cannot hold.
  return Number.isNaN(local.getTime()) ? `${ms} ms` : local.toISOString().replace('T', ' ').slice(0, -1);
}

/**
 * The same with its offset from UTC.
 * @param {number} ms
 */
export const formatZonedTime = ms => formatTime(ms) + (Number.isNaN(localOffsetMs(ms)) ? '' : ` UTC${formatOffset(localOffsetMs(ms))}`);

/** @param {number} ms */
const localOffsetMs = ms => -new Date(ms).getTimezoneOffset() * MINUTE_MS;

/** @param {number} ms */
const formatOffset = ms => (ms < 0 ? '-' : '+') + new Date(Math.abs(ms)).toISOString().slice(11, 16);
