package render

import (
	"slices"
	"strings"
)

// wrap breaks a line at spaces so that it fits a width, and begins each further line with indent. A word that is too
// long stays whole, because it may be a path to copy. A width of zero is no limit.
func wrap(line, indent string, width int) string {
	if width <= 0 || visible(line) <= width {
		return line
	}
	var out strings.Builder
	current := ""
	for word := range strings.SplitAfterSeq(line, " ") {
		hasWords := strings.TrimSpace(current) != ""
		if hasWords && word != " " && visible(current+strings.TrimSuffix(word, " ")) > width {
			out.WriteString(strings.TrimRight(current, " ") + "\n")
			current = indent
		}
		current += word
	}
	return out.String() + current
}

// wrapLines wraps each line of a text with a hanging indent.
func wrapLines(text string, width int) string {
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		depth := len(line) - len(strings.TrimLeft(line, " "))
		lines[i] = wrap(line, strings.Repeat(" ", depth+4), width)
	}
	return strings.Join(lines, "\n")
}

// fits reports whether no line of a text exceeds a width. A width of zero is no limit.
func fits(text string, width int) bool {
	isTooLong := func(line string) bool { return visible(line) > width }
	return width <= 0 || !slices.ContainsFunc(strings.Split(text, "\n"), isTooLong)
}
