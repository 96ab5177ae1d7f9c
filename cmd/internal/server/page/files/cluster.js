// Requests to the cluster. The token stays in this tab, and is sent only in the Authorization header, which other sites cannot
// make a browser send.

const home = new URL("api/v1/", document.baseURI).href;
const patience = 6000; // milliseconds; a node waits for a new leader for up to five seconds

let base = home;
let others = []; // the same paths on the other nodes
let stream = new AbortController();

export const token = {
  get: () => sessionStorage.getItem("token"),
  set: (text) => sessionStorage.setItem("token", text),
  forget: () => sessionStorage.removeItem("token"),
};

// Refusal is an error response from the cluster.
export class Refusal extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

// Silence means that a node sent no response, or an incomplete one.
export class Silence extends Error {
  constructor(message, asked) {
    super(message);
    this.asked = asked;
  }

  // isOld is set if the page has since switched to another node.
  get isOld() {
    return this.asked !== base;
  }
}

const silenceOf = (asked) => (error) => {
  throw new Silence(error.message, asked);
};

async function send(path, accept, options) {
  const headers = { Accept: accept, Authorization: `Bearer ${token.get()}` };
  if (options.body) headers["Content-Type"] = "application/json";
  return fetch(base + path, { headers, cache: "no-store", credentials: "omit", ...options }).catch(silenceOf(base));
}

async function refusalIn(response) {
  const answer = await response.json().catch(() => ({}));
  return new Refusal(response.status, answer.message || `HTTP ${response.status}`);
}

async function dataFrom(asked, response) {
  if (!response.ok) throw await refusalIn(response);
  return (await response.json().catch(silenceOf(asked))).data;
}

// read sends a GET and order a POST; both return the response data. A POST is never retried.
export const read = async (path, limit = patience) => dataFrom(base, await send(path, "application/json", { signal: AbortSignal.timeout(limit) }));
export const order = async (path, body) => dataFrom(base, await send(path, "application/json", { method: "POST", body: JSON.stringify(body) }));

// follow calls a function for each event after a number until the connection closes.
export async function follow(after, happened) {
  stream = new AbortController();
  const response = await send(`events?after=${after}&limit=60`, "text/event-stream", { signal: stream.signal });
  if (!response.ok) throw await refusalIn(response);
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let text = ""; ; ) {
    const { done, value } = await reader.read();
    if (done) return;
    const messages = (text + value).split("\n\n");
    text = messages.pop();
    for (const message of messages) {
      const data = message.split("\n").find((line) => line.startsWith("data: "));
      if (data) happened(JSON.parse(data.slice(6)));
    }
  }
}

// schemeOf returns the URL scheme for another node. The token crosses a network only over TLS, even if this page was loaded locally over http.
const schemeOf = (address) => (/^(127(\.\d+){3}|\[::1\]|localhost):/.test(address) ? location.protocol : "https:");

// knows records the addresses of the other nodes.
export function knows(addresses) {
  others = addresses.filter((a) => a && a !== location.host).map((a) => `${schemeOf(a)}//${a}/api/v1/`);
}

export const asks = () => new URL(base).host;
export const isAway = () => base !== home;

function turnTo(next) {
  base = next;
  stream.abort();
}

// turnToNext switches to the next node.
export function turnToNext() {
  const all = [home, ...others];
  turnTo(all[(all.indexOf(base) + 1) % all.length]);
}

// comeHome switches back to the node that served this page once it responds.
export async function comeHome() {
  const answer = await fetch(home + "health", { signal: AbortSignal.timeout(patience), credentials: "omit" }).catch(() => null);
  if (answer?.ok && isAway()) turnTo(home);
}
