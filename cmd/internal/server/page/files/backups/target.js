// The target of a restore that the user has chosen. The URL holds it in the parameter "at", "point" or "backup".
import { link, parameter, setParameters, urlWith } from "../address.js";
import { millis, second } from "../format.js";
import { redraw } from "../screen.js";

const noTarget = { at: undefined, point: undefined, backup: undefined };

/** The time at which the user is pointing or typing; undefined once it is in the URL. */
let draft;
let draftTimer;

/** Returns the target as {at, point, backup}, of which at most one is set, and isDraft while it is still moving. */
export function chosenTarget() {
  if (draft) return { at: draft, isDraft: true };
  if (parameter("point")) return { point: parameter("point") };
  if (parameter("backup")) return { backup: parameter("backup") };
  const at = parameter("at");
  return Number.isNaN(millis(at)) ? {} : { at };
}

/** Returns the time of the target in Unix milliseconds, or undefined if there is none in the repository. */
export function chosenTime(repository) {
  const { at, point, backup } = chosenTarget();
  const pointTime = repository.points.findLast(({ name }) => name === point)?.at;
  const backupTime = repository.backups.find(({ id }) => id === backup)?.finished;
  const time = at ?? pointTime ?? backupTime;
  return time === undefined ? undefined : millis(time);
}

/** Chooses a time, to the second. Its commands are requested only when the user has stopped moving it. */
export function chooseTime(time) {
  draft = new Date(time).toISOString().replace(/\.\d+Z$/, "Z");
  const { pathname } = location;
  clearTimeout(draftTimer);
  draftTimer = setTimeout(() => {
    const at = draft;
    draft = undefined;
    const hasLeftView = location.pathname !== pathname;
    if (!hasLeftView) choose({ at });
  }, 0.3 * second);
  redraw();
}

/** Chooses a target at once. */
export function choose(target) {
  clearTimeout(draftTimer);
  draft = undefined;
  setParameters({ ...noTarget, ...target });
}

/** Returns a link that chooses a target. */
export function targetLink(target, ...text) {
  const chosen = chosenTarget();
  const isChosen = Object.entries(target).every(([name, value]) => chosen[name] === value);
  return link(urlWith({ ...noTarget, ...target }), { "aria-current": isChosen && "true" }, text);
}
