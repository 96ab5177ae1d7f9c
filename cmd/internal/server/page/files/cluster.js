// Requests to the cluster. The token stays in this tab, and is sent only in the Authorization header, which other sites
// cannot make a browser send.

const home = new URL("api/v1/", document.baseURI).href;

/** The default timeout in milliseconds. A node waits for a new leader for up to five seconds. */
const defaultTimeout = 6000;

let base = home; // the API to which requests go
let others = []; // the APIs of the other nodes
let stream = new AbortController();
let clockOffset = 0; // milliseconds by which the cluster's clock is ahead of the browser's

/** The user's token. */
export const token = {
  get: () => sessionStorage.getItem("token"),
  set: (text) => sessionStorage.setItem("token", text),
  forget: () => sessionStorage.removeItem("token"),
};

/** Returns the time on the cluster's clock in Unix milliseconds. The browser's clock may be wrong. */
export const now = () => Date.now() + clockOffset;

/** An error response from the cluster, with its HTTP status. */
export class ResponseError extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

/** Indicates that a node sent no response, or an incomplete one. */
export class NoResponseError extends Error {
  constructor(api, cause) {
    super(`${new URL(api).host} is not responding`, { cause });
    this.api = api;
  }

  /** Reports whether the page has since switched to another node. */
  get isObsolete() {
    return this.api !== base;
  }
}

const noResponseFrom = (api) => (cause) => {
  throw new NoResponseError(api, cause);
};

/** Sends a request, and returns the response if it has succeeded. */
async function send(api, path, accept, options) {
  const headers = { Accept: accept, Authorization: `Bearer ${token.get()}` };
  if (options.body) headers["Content-Type"] = "application/json";
  const request = { headers, cache: "no-store", credentials: "omit", ...options };
  const response = await fetch(api + path, request).catch(noResponseFrom(api));
  if (!response.ok) {
    const envelope = await response.json().catch(() => ({}));
    throw new ResponseError(response.status, envelope.message || `HTTP ${response.status}`);
  }
  return response;
}

async function call(path, options) {
  const api = base;
  const response = await send(api, path, "application/json", options);
  const envelope = await response.json().catch(noResponseFrom(api));
  clockOffset = Date.parse(envelope.timestamp) - Date.now();
  return envelope.data;
}

/**
 * Returns the data of a route. The timeout is in milliseconds, and the optional signal ends the request earlier. It
 * throws a ResponseError or a NoResponseError.
 */
export function get(path, timeout = defaultTimeout, signal) {
  const signals = [AbortSignal.timeout(timeout), signal].filter(Boolean);
  return call(path, { signal: AbortSignal.any(signals) });
}

/** Sends a change, and returns the data of the response. It throws like get, and never retries. */
export function post(path, body) {
  return call(path, { method: "POST", body: JSON.stringify(body) });
}

/** Passes the events after a sequence number to onEvent, until the connection closes or stopFollowing is called. */
export async function follow(after, onEvent) {
  stream = new AbortController();
  const response = await send(base, `events?after=${after}&limit=60`, "text/event-stream", { signal: stream.signal });
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let incomplete = "";
  while (true) {
    const { done, value } = await reader.read();
    if (done) return;
    const messages = (incomplete + value).split("\n\n");
    incomplete = messages.pop();
    for (const message of messages) {
      const data = message.split("\n").find((line) => line.startsWith("data: "));
      if (data) onEvent(JSON.parse(data.slice("data: ".length)));
    }
  }
}

/** Closes the stream of events. */
export const stopFollowing = () => stream.abort();

/** Returns the API of another node. The token crosses a network only over TLS, even if this page was loaded without. */
function apiOf(address) {
  const isLoopback = /^(127(\.\d+){3}|\[::1\]|localhost):/.test(address);
  const scheme = isLoopback ? location.protocol : "https:";
  return `${scheme}//${address}/api/v1/`;
}

/** Records the host:port of each node's ramd. */
export function setNodes(addresses) {
  others = addresses.filter((address) => address && address !== location.host).map(apiOf);
}

/** Returns the host:port to which requests go. */
export const currentHost = () => new URL(base).host;

/** Reports whether requests go to a node other than the one that served the page. */
export const usesOtherNode = () => base !== home;

function switchTo(api) {
  base = api;
  stopFollowing();
}

/** Sends further requests to the next node. */
export function switchToNext() {
  const all = [home, ...others];
  switchTo(all[(all.indexOf(base) + 1) % all.length]);
}

/** Returns to the node that served the page, if it responds. */
export async function switchBack() {
  const request = { signal: AbortSignal.timeout(defaultTimeout), credentials: "omit" };
  const response = await fetch(home + "health", request).catch(() => null);
  if (response?.ok && usesOtherNode()) switchTo(home);
}
