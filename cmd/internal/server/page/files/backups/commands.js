// The commands that open or restore the chosen target. The page never restores anything itself.
import { copyable } from "../copy.js";
import { element } from "../dom.js";
import { exactly, minute, sentence, zoneOffset } from "../format.js";
import { panel, skeleton, whenRead } from "../panel.js";
import { read, withQuery } from "../readings.js";
import { callout, code, part, placeholder } from "../widgets.js";
import { chooseTime, chosenTarget, chosenTime, targetLink } from "./target.js";

/** Returns the panel for a repository of the reading of /backup/overview. */
export function commandsPanel(reading, repository) {
  const tools = timeField(chosenTime(repository));
  return panel({ id: "commands", title: "Go back to", reading, tools, isSecondary: true }, () => {
    const { at, point, backup, isDraft } = chosenTarget();
    if (!at && !point && !backup) {
      const advice = "Click the time axis, enter a time, or choose a backup or a restore point from the list.";
      return placeholder("backups", "Choose a moment", advice);
    }
    // The commands for the previous target must not be copied for this one.
    if (isDraft) return skeleton();
    const path = withQuery("backup/commands", { repository: repository.name, time: at, point, backup });
    return [
      point && element("p", {}, "The restore point ", code(point)),
      backup && element("p", {}, "The end of backup ", code(backup)),
      whenRead(read(path, { version: reading.readAt, timeout: 2 * minute }), commands),
    ];
  });
}

function timeField(chosen) {
  const onchange = ({ target }) => {
    // The field has no value while it is incomplete.
    if (target.value) chooseTime(new Date(target.value));
  };
  const value = chosen === undefined ? "" : localTime(chosen);
  const input = element("input", {
    id: "moment",
    type: "datetime-local",
    step: 1,
    max: "9999-12-31T00:00",
    value,
    onchange,
  });
  const zone = Intl.DateTimeFormat().resolvedOptions().timeZone;
  return element("label", { class: "inline-field" }, `Time (${zone})`, input);
}

/** Returns a time as the value of a datetime-local field, which is in the browser's time zone. */
function localTime(time) {
  const shifted = new Date(time + zoneOffset(time));
  return shifted.toISOString().slice(0, "2006-01-02T15:04:05".length);
}

function commands(response) {
  const { restorable, open, restore, notes } = response;
  if (!restorable) return unrestorable(response);
  const openCommand = open && copyable({ id: "command-open", label: "Copy the command to open", text: open });
  const restoreCommand =
    restore && copyable({ id: "command-restore", label: "Copy the command to restore", text: restore });
  return [
    part("Look at the data", openCommand),
    part("Restore the whole cluster", restoreCommand),
    element("p", { class: "footnote" }, notes.join(" ")),
  ];
}

function unrestorable({ reason, earlier, later }) {
  const nearest = (label, at) => at && element("p", {}, label, targetLink({ at }, exactly(at)));
  return [
    callout("bad", sentence(reason)),
    nearest("Nearest earlier moment: ", earlier),
    nearest("Nearest later moment: ", later),
  ];
}
