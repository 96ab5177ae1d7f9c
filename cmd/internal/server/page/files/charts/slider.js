// The keys of a time axis, which are those of the WAI-ARIA pattern for a slider.

/**
 * Returns the time to which a keydown event moves a cursor that is at the time from, or undefined if the key has no
 * meaning for a slider. An arrow key moves it by step milliseconds.
 */
export function timeAfterKey(key, scale, from, step) {
  // These combinations belong to the browser, which goes back for Alt+Left.
  if (key.altKey || key.ctrlKey || key.metaKey) return undefined;
  const targets = {
    ArrowLeft: from - step,
    ArrowDown: from - step,
    ArrowRight: from + step,
    ArrowUp: from + step,
    PageDown: from - scale.length / 10,
    PageUp: from + scale.length / 10,
    Home: scale.start,
    End: scale.end,
  };
  if (!(key.key in targets)) return undefined;
  key.preventDefault();
  return scale.clamp(targets[key.key]);
}
