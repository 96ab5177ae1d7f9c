package render

import (
	"fmt"
	"strings"
)

const (
	// ScreenBegin turns to a screen of its own, without a cursor, and ScreenEnd back to what the terminal showed before.
	ScreenBegin = "\x1b[?1049h\x1b[?25l"
	ScreenEnd   = "\x1b[?25h\x1b[?1049l"
)

// Screen returns what shows a text on a whole terminal in place of the text before. Nothing is erased before something else is
// written there, so that nothing flickers. A line that is too long goes on in the next row, and if there are too many, the last row says
// how many are missing. The size is in characters; zeros if it is not known.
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
		missing := fmt.Sprintf("... and %s (the terminal is too small)", count(len(lines)-fit, "more line"))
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
		// After the last column, the cursor is still on the last character, and would erase it.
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
