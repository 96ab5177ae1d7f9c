package render

import (
	"fmt"
	"strings"

	"github.com/ramhq/ram/reconcile/state"
)

const (
	// ScreenBegin switches to the alternate screen and hides the cursor. ScreenEnd restores both.
	ScreenBegin = "\x1b[?1049h\x1b[?25l"
	ScreenEnd   = "\x1b[?25h\x1b[?1049l"
)

// Screen returns the escape sequences and text that redraw the whole terminal. To avoid flicker, it overwrites the
// previous content instead of clearing the screen first. Long lines wrap. If the text does not fit, the last row shows
// the number of omitted lines. width and height are in characters, or zero if unknown.
func Screen(text string, width, height int) string {
	lines := strings.Split(strings.TrimRight(text, "\n"), "\n")
	rows := func(line string) int {
		if width <= 0 {
			return 1
		}
		return max(1, (visible(line)+width-1)/width)
	}
	all := 0
	for _, line := range lines {
		all += rows(line)
	}
	if height > 0 && all > height {
		fit, room := 0, height-1
		for fit < len(lines) && rows(lines[fit]) <= room {
			room -= rows(lines[fit])
			fit++
		}
		missing := fmt.Sprintf("... and %s (the terminal is too small)", state.Count(len(lines)-fit, "more line"))
		lines = append(lines[:fit:fit], clip(missing, width))
	}
	var out strings.Builder
	out.WriteString("\x1b[H")
	used, full := 0, false
	for i, line := range lines {
		if i > 0 {
			out.WriteString("\r\n")
		}
		out.WriteString(line)
		// After a full row, the cursor is still on the last character, which the erase sequence would delete.
		if full = width > 0 && visible(line) > 0 && visible(line)%width == 0; !full {
			out.WriteString("\x1b[K")
		}
		used += rows(line)
	}
	switch {
	case !full:
		out.WriteString("\x1b[J")
	case used < height:
		out.WriteString("\r\n\x1b[J")
	}
	return out.String()
}
