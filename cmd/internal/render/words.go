package render

import (
	"cmp"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/ramhq/ram/spec"
)

// Elapsed formats a duration: 0.4s, 8s, 2m05s, 1h02m.
func Elapsed(d time.Duration) string {
	d = max(d, 0)
	switch {
	case d < 10*time.Second:
		return fmt.Sprintf("%.1fs", d.Truncate(100*time.Millisecond).Seconds())
	case d < time.Minute:
		return fmt.Sprintf("%ds", int(d.Seconds()))
	case d < time.Hour:
		return fmt.Sprintf("%dm%02ds", int(d.Minutes()), int(d.Seconds())%60)
	}
	return fmt.Sprintf("%dh%02dm", int(d.Hours()), int(d.Minutes())%60)
}

var bareValue = regexp.MustCompile(`^(-?[0-9]+(\.[0-9]+)?|true|false|on|off|\(sensitive\))$`)

// value formats the value of an attribute as it is written in a spec.
func value(v string) string {
	if bareValue.MatchString(v) {
		return v
	}
	if d, err := spec.ParseDuration(v); err == nil && d.Std().String() == v {
		v = d.String() // plans have the JSON form of a duration, such as "1m0s"
	}
	return strconv.Quote(v)
}

// stamp formats t in the reader's time zone.
func (s Style) stamp(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return t.In(cmp.Or(s.Zone, time.UTC)).Format(cmp.Or(s.timeLayout, time.DateTime))
}

// oneLine removes line breaks and control characters from untrusted text, so that it cannot manipulate the terminal.
func oneLine(text string) string { return printable(strings.TrimSpace(text)) }

// printable is like oneLine, but keeps leading and trailing spaces.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r == '\n' || r == '\t':
			return ' '
		case r < 0x20, r >= 0x7f && r < 0xa0: // control characters
			return -1
		}
		return r
	}, text)
}

// Capital returns text with its first letter in upper case.
func Capital(text string) string {
	if text == "" {
		return ""
	}
	return strings.ToUpper(text[:1]) + text[1:]
}

// Alerts returns one indented item for each text, without control characters and without a final newline.
func Alerts(texts []string) string {
	lines := make([]string, len(texts))
	for i, text := range texts {
		lines[i] = "  ! " + lineWithBlock(text)
	}
	return strings.Join(lines, "\n")
}

// lineWithBlock is like oneLine, but keeps and indents the lines after a colon and an empty line. They have a block of
// the spec, whose line breaks are part of its syntax.
func lineWithBlock(text string) string {
	sentence, block, hasBlock := strings.Cut(text, ":\n\n")
	if !hasBlock {
		return oneLine(text)
	}
	lines := []string{oneLine(sentence) + ":", ""}
	for line := range strings.Lines(block) {
		lines = append(lines, strings.TrimRight("    "+printable(line), " "))
	}
	return strings.Join(lines, "\n")
}
