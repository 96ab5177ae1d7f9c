// Numbers and times as text. Times are shown in the browser's time zone. A time is an RFC 3339 string or a number of
// Unix milliseconds.
import { now } from "./cluster.js";

/** Durations in milliseconds. */
export const nanosecond = 1e-6;
export const second = 1000;
export const minute = 60 * second;
export const hour = 60 * minute;
export const day = 24 * hour;

// The page is in English, so its numbers and dates are too.
const locale = "en-US";

/** Returns a time as Unix milliseconds. */
export const millis = (time) => new Date(time).getTime();

/** Returns the milliseconds by which the browser's time zone is ahead of UTC at a time. */
export const zoneOffset = (time) => -new Date(time).getTimezoneOffset() * minute;

/** Formats a number with separators, as in "12,345". */
export const count = (value) => Math.round(value).toLocaleString(locale);

/** Formats a number with a precision that suits its size, as in "0.25", "3.1" and "1,204". */
export function decimal(value) {
  if (value >= 100) return count(value);
  return value.toLocaleString(locale, { maximumFractionDigits: value < 1 ? 2 : 1 });
}

/** Formats a number in a few characters, as in "12K". */
export const compact = (value) => value.toLocaleString(locale, { notation: "compact", maximumSignificantDigits: 3 });

/** Formats a number with its noun, as in "1 step" and "2 steps". */
export const counted = (value, noun) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;

/** Formats a fraction for the reader, as in "42%". */
export const share = (fraction) => (fraction > 0 && fraction < 0.005 ? "< 1%" : `${count(100 * fraction)}%`);

/** Formats a fraction as a CSS percentage. */
export const percent = (fraction) => `${(100 * fraction).toFixed(3)}%`;

const byteUnits = ["B", "kB", "MB", "GB", "TB"];

/** Formats a size as ramctrl does, as in "1.5 GB". */
export function bytes(size) {
  let value = size;
  let power = 0;
  while (value >= 1024 && power < byteUnits.length - 1) {
    value /= 1024;
    power++;
  }
  const hasDecimal = power > 0 && value < 9.95;
  return `${value.toFixed(hasDecimal ? 1 : 0)} ${byteUnits[power]}`;
}

/** Formats milliseconds, as in "0.25 ms", "3.1 s" and "2 h 5 min". */
export function duration(length) {
  if (length > 0 && length < 0.01) return "< 0.01 ms";
  if (length < second) return `${decimal(length)} ms`;
  if (length < minute) return `${decimal(length / second)} s`;
  if (length < hour) return inTwoUnits(length, [minute, "min"], [second, "s"]);
  if (length < day) return inTwoUnits(length, [hour, "h"], [minute, "min"]);
  return inTwoUnits(length, [day, "d"], [hour, "h"]);
}

function inTwoUnits(length, [large, largeName], [small, smallName]) {
  const whole = `${count(Math.floor(length / large))} ${largeName}`;
  const rest = Math.floor((length % large) / small);
  return rest === 0 ? whole : `${whole} ${rest} ${smallName}`;
}

/** Formats milliseconds in their largest unit, as in "5 min". */
function roughly(length) {
  if (length < minute) return `${Math.max(Math.floor(length / second), 0)} s`;
  if (length < hour) return `${Math.floor(length / minute)} min`;
  if (length < 2 * day) return `${Math.floor(length / hour)} h`;
  return counted(Math.floor(length / day), "day");
}

/** Formats the age of a time, as in "5 min ago". */
export function ago(time) {
  const age = now() - millis(time);
  return age < 5 * second ? "just now" : `${roughly(age)} ago`;
}

function formatter(options) {
  const format = new Intl.DateTimeFormat(locale, { hourCycle: "h23", ...options });
  return (time) => format.format(millis(time));
}

/** Is like formatter, but adds the year unless it is the current one. */
function formatterWithYear(options) {
  const short = formatter(options);
  const long = formatter({ year: "numeric", ...options });
  const yearOf = (time) => new Date(time).getFullYear();
  return (time) => (yearOf(time) === yearOf(now()) ? short(time) : long(time));
}

const dateParts = { month: "short", day: "numeric" };
const minuteParts = { hour: "2-digit", minute: "2-digit" };
const secondParts = { ...minuteParts, second: "2-digit" };

/** Formats a time as "Jan 5". */
export const date = formatter(dateParts);

/** Formats a time as "14:03". */
export const clock = formatter(minuteParts);

/** Formats a time as "Jan 5, 14:03". */
export const dateAndClock = formatterWithYear({ ...dateParts, ...minuteParts });

/** Formats a time as "Jan 5, 14:03:27". */
export const exactly = formatterWithYear({ ...dateParts, ...secondParts });

/** Formats a time as "Jan 5, 2027, 14:03:27 GMT+1". */
export const inFull = formatter({ year: "numeric", ...dateParts, ...secondParts, timeZoneName: "short" });

const clockWithSeconds = formatter(secondParts);

/** Formats a time as "14:03:27" if it is today, and otherwise as "Jan 5, 14:03". */
export function moment(time) {
  const isToday = new Date(time).toDateString() === new Date(now()).toDateString();
  return isToday ? clockWithSeconds(time) : dateAndClock(time);
}

/** Returns text with a capital first letter, unless it begins with a name such as "work_mem", "a" or "ramctrl". */
export function capital(text) {
  const beginsWithWord = /^(?!ram)[a-z]{2,}([ ,]|$)/.test(text);
  return beginsWithWord ? text[0].toUpperCase() + text.slice(1) : text;
}

/** Returns a message of the server as a sentence. */
export function sentence(message) {
  const text = capital(message);
  return /[.?!]$/.test(text) ? text : `${text}.`;
}
