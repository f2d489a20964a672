// Numbers, sizes and times as text. `null` means unknown, and never turns into 0.

const EXACT = new Intl.NumberFormat("en-US");
const SHORT = new Intl.NumberFormat("en-US", { maximumSignificantDigits: 3 });
const COMPACT = new Intl.NumberFormat("en-US", { maximumSignificantDigits: 3, notation: "compact" });

const orUnknown = (format) => (value) => (value == null ? "unknown" : format(value));

/** Returns a format that uses the largest of the `units` that fits. */
function scaled(units, zero) {
  const entries = Object.entries(units);
  return orUnknown((value) => {
    const [unit, size] = entries.findLast(([, size]) => value >= size) ?? entries[0];
    return value === 0 ? zero : `${SHORT.format(value / size)} ${unit}`;
  });
}

export const number = orUnknown(EXACT.format);
export const compact = orUnknown(COMPACT.format);
export const bytes = scaled({ B: 1, kB: 1e3, MB: 1e6, GB: 1e9, TB: 1e12 }, "0 B");

const brief = scaled({ µs: 1e-6, ms: 1e-3, s: 1 }, "0 s");
const LONG_UNITS = [["d", 86400], ["h", 3600], ["min", 60], ["s", 1]];

/** Returns seconds like `250 ms`, and from one minute on in two whole units, like `1 min 23 s`. */
export function duration(seconds) {
  const index = LONG_UNITS.slice(0, -1).findIndex(([, size]) => Math.round(seconds) >= size);
  if (index < 0) return brief(seconds);
  const [[large, largeSize], [small, smallSize]] = LONG_UNITS.slice(index);
  const rest = Math.floor((Math.round(seconds) % largeSize) / smallSize);
  return `${number(Math.floor(Math.round(seconds) / largeSize))} ${large}${rest ? ` ${rest} ${small}` : ""}`;
}

/** Returns the records that a group can still read. Its `lag` also counts those that were deleted unread. */
export const unread = ({ lag, missed }) => (lag === null ? null : lag - missed);

export const lagInRecords = (group) => `${group.lag_exact ? "" : "at least "}${number(unread(group))}`;
export const lagInTime = (group) => `${group.lag_seconds_exact ? "" : "at least "}${duration(group.lag_seconds)}`;

export const counted = (count, noun) => `${number(count)} ${noun}${count === 1 ? "" : "s"}`;
export const capitalized = (text) => text.charAt(0).toUpperCase() + text.slice(1);
export const shortened = (text, length) => (text.length > length ? `${text.slice(0, length).toWellFormed()}…` : text);

/** Returns a timestamp in the time zone of the browser, like `2026-07-01 14:00:00.000`. */
export function localTime(milliseconds) {
  if (milliseconds === null) return "none";
  const shifted = new Date(milliseconds - new Date(milliseconds).getTimezoneOffset() * 60_000);
  return isNaN(shifted) ? "out of range" : shifted.toISOString().replace("T", " ").slice(0, -1);
}

export const clock = (milliseconds) => localTime(milliseconds).slice(11, 19);

/** Returns the sum of a field, or `null` if one of the values is unknown. */
export const total = (rows, field) =>
  rows.some((row) => row[field] == null) ? null : rows.reduce((sum, row) => sum + row[field], 0);

/** Returns numbers as ranges, like `0–3, 7`. */
export function ranges(numbers) {
  const runs = [];
  for (const value of numbers.toSorted((a, b) => a - b)) {
    if (runs.at(-1)?.last === value - 1) runs.at(-1).last = value;
    else runs.push({ first: value, last: value });
  }
  return runs.map(({ first, last }) => (first === last ? first : `${first}–${last}`)).join(", ");
}

/** Quotes one word of a command that users paste into a shell. */
export const shellWord = (word) => (/^[\w.:/@+-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`);
