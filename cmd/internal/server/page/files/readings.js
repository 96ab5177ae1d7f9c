// The data of the routes. A view calls read for everything that it shows, each time it is drawn. Only those routes are
// requested, and only while the tab is visible.
import { get, now } from "./cluster.js";
import { redraw } from "./screen.js";

/** The milliseconds after which a route that has failed is requested again, unless it is polled more often. */
const retryInterval = 10_000;

/** The milliseconds for which a reading is kept after it was last on the screen. */
const keepUnused = 15_000;

/** The age in milliseconds at which the data of a costly route, which is not polled, counts as old. */
const costlyLifetime = 5 * 60_000;

/** The latest result of a route. */
class Reading {
  /** The data of the last successful response; undefined before the first. It is kept when a later request fails. */
  data;
  /** When data was received, in Unix milliseconds on the cluster's clock. */
  readAt;
  /** The error of the last request; undefined if it has succeeded. */
  error;
  /** Set from the time that the data was not refreshed in time until the next response. */
  isOverdue = false;

  request; // the AbortController of the request in progress
  finishedAt = -Infinity; // when the last request ended, on the clock of performance.now
  shownAt = 0; // when read last returned the reading, on the same clock
  isExpired = false; // set if the next request is due regardless of the interval

  constructor(path, options) {
    this.path = path;
    this.options = options;
  }

  /** Reports whether a request is in progress. */
  get isLoading() {
    return this.request !== undefined;
  }

  /** Reports whether there is data that may no longer be true. */
  get isOld() {
    if (this.data === undefined) return false;
    if (this.error || this.isOverdue) return true;
    // Most routes are polled rarely or never, so their own requests would not reveal a lost connection in time.
    return this !== heartbeat && heartbeat.isOld;
  }

  /** Requests the route again, as soon as no request is in progress. */
  refresh() {
    this.isExpired = true;
    redraw();
  }

  /** The milliseconds from the end of a request to the next one. */
  get interval() {
    const { every = Infinity, isCostly } = this.options;
    // A costly request that has failed may have timed out, and repeating it would add to the load of the server.
    const isRetried = this.error && !isCostly;
    return isRetried ? Math.min(every, retryInterval) : every;
  }

  /** The age in milliseconds at which the data counts as old. A poll may be late once. */
  get lifetime() {
    return this.options.isCostly ? costlyLifetime : 2 * this.interval + 5000;
  }

  loadIfDue() {
    const age = performance.now() - this.finishedAt;
    if (!this.isOverdue && age > this.lifetime) {
      this.isOverdue = true;
      redraw();
    }
    const isDue = this.isExpired || age >= this.interval;
    if (isDue && !this.isLoading) this.load();
  }

  async load() {
    const request = new AbortController();
    this.request = request;
    this.isExpired = false;
    if (this.interval > retryInterval) redraw(); // a button for refreshing shows the progress
    try {
      this.data = await get(this.path, this.options.timeout, request.signal);
      this.readAt = now();
      this.error = undefined;
    } catch (error) {
      if (request.signal.aborted) return;
      this.error = error;
    }
    this.request = undefined;
    this.isOverdue = false;
    this.finishedAt = performance.now();
    this.options.onResult?.(this);
    redraw();
  }

  /** Ends the request in progress, if there is one. It is sent again while the reading is on the screen. */
  abort() {
    if (!this.isLoading) return;
    this.request.abort();
    this.request = undefined;
    this.isExpired = true;
  }
}

const readings = new Map(); // by path and subject
const shown = new Set(); // the readings that are on the screen
let heartbeat; // the reading that has the option isHeartbeat

/**
 * Returns the reading of a route, and keeps it up to date while it is on the screen. The options are:
 *
 * - every: the milliseconds between two requests. Without it, the route is requested once.
 * - timeout: the milliseconds after which a request fails.
 * - isCostly: only the user repeats the request, even if it has failed.
 * - followsEvents: the route is also requested after each event of the cluster.
 * - version: the route is also requested when this string changes. The previous data is shown meanwhile.
 * - subject: a string that identifies what the route describes. The data of another subject is never returned.
 * - isHeartbeat: while the data of this route is old, so is all other data. It must be read before the others.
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
  if (options.isHeartbeat) heartbeat = reading;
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
    if (shown.has(reading)) continue;
    // A browser opens only six connections to a host. Slow requests that are no longer needed could occupy them all.
    reading.abort();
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

/** Ends all requests in progress, so that they are sent again. It is for a node that has stopped responding. */
export function abortRequests() {
  for (const reading of readings.values()) {
    reading.abort();
  }
}

/** Discards all data, and ends the requests in progress. */
export function forgetReadings() {
  abortRequests();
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
