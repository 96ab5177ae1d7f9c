// Requests to the cluster. The token stays in this tab, and is sent only in the Authorization header, which other sites cannot
// make a browser send.

const home = new URL("api/v1/", document.baseURI).href;
const timeout = 6000; // milliseconds; a node waits for a new leader for up to five seconds

let base = home;
let others = []; // the same paths on the other nodes
let stream = new AbortController();

export const token = {
  get: () => sessionStorage.getItem("token"),
  set: (text) => sessionStorage.setItem("token", text),
  forget: () => sessionStorage.removeItem("token"),
};

// ResponseError is an error response from the cluster.
export class ResponseError extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

// NoResponseError indicates that a node sent no response, or an incomplete one.
export class NoResponseError extends Error {
  constructor(message, node) {
    super(message);
    this.node = node;
  }

  // isStale is set if the page has since switched to another node.
  get isStale() {
    return this.node !== base;
  }
}

const noResponseFrom = (node) => (error) => {
  throw new NoResponseError(error.message, node);
};

async function send(path, accept, options) {
  const headers = { Accept: accept, Authorization: `Bearer ${token.get()}` };
  if (options.body) headers["Content-Type"] = "application/json";
  return fetch(base + path, { headers, cache: "no-store", credentials: "omit", ...options }).catch(noResponseFrom(base));
}

async function errorIn(response) {
  const body = await response.json().catch(() => ({}));
  return new ResponseError(response.status, body.message || `HTTP ${response.status}`);
}

async function dataFrom(node, response) {
  if (!response.ok) throw await errorIn(response);
  return (await response.json().catch(noResponseFrom(node))).data;
}

// get and post return the response data. A POST is never retried.
export const get = async (path, limit = timeout) => dataFrom(base, await send(path, "application/json", { signal: AbortSignal.timeout(limit) }));
export const post = async (path, body) => dataFrom(base, await send(path, "application/json", { method: "POST", body: JSON.stringify(body) }));

// follow streams the events after a given number to a callback, until the connection closes.
export async function follow(after, onEvent) {
  stream = new AbortController();
  const response = await send(`events?after=${after}&limit=60`, "text/event-stream", { signal: stream.signal });
  if (!response.ok) throw await errorIn(response);
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let text = ""; ; ) {
    const { done, value } = await reader.read();
    if (done) return;
    const messages = (text + value).split("\n\n");
    text = messages.pop();
    for (const message of messages) {
      const data = message.split("\n").find((line) => line.startsWith("data: "));
      if (data) onEvent(JSON.parse(data.slice(6)));
    }
  }
}

// schemeOf returns the URL scheme for another node. The token crosses a network only over TLS, even if this page was loaded locally over http.
const schemeOf = (address) => (/^(127(\.\d+){3}|\[::1\]|localhost):/.test(address) ? location.protocol : "https:");

// setNodes records the addresses of the other nodes.
export function setNodes(addresses) {
  others = addresses.filter((a) => a && a !== location.host).map((a) => `${schemeOf(a)}//${a}/api/v1/`);
}

export const currentHost = () => new URL(base).host;
export const usesOtherNode = () => base !== home;

function switchTo(next) {
  base = next;
  stream.abort();
}

// switchToNext switches to the next node.
export function switchToNext() {
  const all = [home, ...others];
  switchTo(all[(all.indexOf(base) + 1) % all.length]);
}

// switchBack switches back to the node that served this page once it responds.
export async function switchBack() {
  const response = await fetch(home + "health", { signal: AbortSignal.timeout(timeout), credentials: "omit" }).catch(() => null);
  if (response?.ok && usesOtherNode()) switchTo(home);
}
