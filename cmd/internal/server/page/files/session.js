// Logging in and out, and the poll of the overview, which every view needs. Its results decide whether the token is
// valid, and to which node the requests go.
import { NoResponseError, setNodes, switchBack, switchToNext, token, usesOtherNode } from "./cluster.js";
import { $, render } from "./dom.js";
import { followEvents, forgetEvents } from "./events.js";
import { second, sentence } from "./format.js";
import { abortRequests, forgetReadings, read } from "./readings.js";
import { redraw } from "./screen.js";

/** Returns the reading of the overview, or undefined if the user has not entered a token. */
export function readOverview() {
  if (!token.get()) return undefined;
  const zone = -new Date().getTimezoneOffset();
  return read(`overview?zone=${zone}`, { every: 2 * second, followsEvents: true, isHeartbeat: true, onResult });
}

function onResult({ data, error }) {
  if (!error) {
    setNodes(data.nodes.map((node) => node.api));
    followEvents();
    if (usesOtherNode()) switchBack();
    return;
  }
  if (error.status === 401 || error.status === 403) {
    logOut(error.message);
    return;
  }
  if (error instanceof NoResponseError && !error.isObsolete) {
    switchToNext();
    abortRequests();
  }
  if (!data) render($("login-error"), sentence(error.message), " Retrying…");
}

/** Discards the token and the cluster's data. */
function forget() {
  token.forget();
  forgetReadings();
  forgetEvents();
  redraw();
}

function logOut(reason) {
  forget();
  $("dialog").close();
  render($("login-error"), reason);
  $("token").value = "";
  $("token").focus();
}

$("login-form").addEventListener("submit", (submitted) => {
  submitted.preventDefault();
  forget();
  render($("login-error"));
  token.set($("token").value.trim());
});

$("logout").addEventListener("click", () => {
  token.forget();
  location.reload(); // leaves nothing of the cluster in the document
});
