// The data of the routes. A view calls read for everything that it shows, each time it is drawn. Only those routes are
// requested, and only while the tab is visible.
import { get, now } from "./cluster.js";
import { redraw } from "./screen.js";

/** The milliseconds after which a route that has failed is requested again, unless it is polled more often. */
const retryInterval = 10_000;

/** The milliseconds for which a reading is kept after it was last on the screen. */
const keepUnused = 5 * 60_000;

/** The latest result of a route. */
class Reading {
  /** The data of the last successful response; undefined before the first. It is kept when a later request fails. */
  data;
  /** When data was received, in Unix milliseconds on the cluster's clock. */
  readAt;
  /** The error of the last request; undefined if it has succeeded. */
  error;
  isLoading = false;
  /** Set from the time that the data was not refreshed in time until the next response. */
  isOverdue = false;

  finishedAt = -Infinity; // when the last request ended, on the clock of performance.now
  shownAt = 0; // when read last returned the reading, on the same clock
  isExpired = false; // set if the next request is due regardless of the interval

  constructor(path, options) {
    this.path = path;
    this.options = options;
  }

  /** Reports whether there is data that may no longer be true. */
  get isOld() {
    if (this.data === undefined) return false;
    return Boolean(this.error || this.isOverdue || this.options.dependsOn?.isOld);
  }

  /** Requests the route again, as soon as no request is in progress. */
  refresh() {
    this.isExpired = true;
    redraw();
  }

  get interval() {
    const { every = Infinity, isCostly } = this.options;
    // A costly request that has failed may have timed out, and repeating it would add to the load of the server.
    const isRetried = this.error && !isCostly;
    return isRetried ? Math.min(every, retryInterval) : every;
  }

  loadIfDue() {
    const age = performance.now() - this.finishedAt;
    if (!this.isOverdue && age > 2 * this.interval + 5000 && this.data !== undefined) {
      this.isOverdue = true;
      redraw();
    }
    const isDue = this.isExpired || age >= this.interval;
    if (isDue && !this.isLoading) this.load();
  }

  async load() {
    this.isLoading = true;
    this.isExpired = false;
    if (this.interval > retryInterval) redraw(); // a button for refreshing shows the progress
    try {
      this.data = await get(this.path, this.options.timeout);
      this.readAt = now();
      this.error = undefined;
    } catch (error) {
      this.error = error;
    }
    this.isLoading = false;
    this.isOverdue = false;
    this.finishedAt = performance.now();
    this.options.onResult?.(this);
    redraw();
  }
}

const readings = new Map(); // by path and subject
const shown = new Set(); // the readings that are on the screen

/**
 * Returns the reading of a route, and keeps it up to date while it is on the screen. The options are:
 *
 * - every: the milliseconds between two requests. Without it, the route is requested once.
 * - timeout: the milliseconds after which a request fails.
 * - isCostly: a request that has failed is not retried automatically.
 * - followsEvents: the route is also requested after each event of the cluster.
 * - version: the route is also requested when this string changes. The previous data is shown meanwhile.
 * - subject: a string that identifies what the route describes. The data of another subject is never returned.
 * - dependsOn: the reading from which version or subject is taken. While its data is old, so is that of this one.
 * - onResult: a function that is called with the reading after each request.
 */
export function read(path, options = {}) {
  const key = `${path} ${options.subject}`;
  if (!readings.has(key)) readings.set(key, new Reading(path, options));
  const reading = readings.get(key);
  if (reading.options.version !== options.version) reading.isExpired = true;
  reading.options = options;
  reading.shownAt = performance.now();
  shown.add(reading);
  return reading;
}

/** Returns a path with a query. Parameters without a value are omitted. */
export function withQuery(path, parameters) {
  const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value)).toString();
  return query ? `${path}?${query}` : path;
}

/** Calls draw, and from then on requests exactly the routes that it has read. */
export function track(draw) {
  shown.clear();
  draw();
  for (const [key, reading] of readings) {
    if (performance.now() - reading.shownAt > keepUnused) readings.delete(key);
  }
  loadDue();
}

/** Refreshes the readings that follow events. */
export function refreshAfterChange() {
  for (const reading of readings.values()) {
    if (reading.options.followsEvents) reading.refresh();
  }
}

/** Discards all data. The responses to requests in progress are not shown. */
export function forgetReadings() {
  readings.clear();
  shown.clear();
}

function loadDue() {
  if (document.hidden) return;
  for (const reading of shown) {
    reading.loadIfDue();
  }
}

setInterval(loadDue, 250);
