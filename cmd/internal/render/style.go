package render

import "time"

// Style says how text may look. The zero Style is plain.
type Style struct {
	// Color adds ANSI escapes for a terminal.
	Color bool
	// Zone is the time zone of the reader; nil is UTC.
	Zone *time.Location
	// Now is the present time, from which ages are computed. If it is zero, moments are shown
	// without their age.
	Now time.Time
}

type ink string

const (
	bold   ink = "\x1b[1m"
	faint  ink = "\x1b[2m"
	red    ink = "\x1b[31m"
	green  ink = "\x1b[32m"
	yellow ink = "\x1b[33m"
	reset      = "\x1b[0m"
)

func (s Style) paint(i ink, text string) string {
	if !s.Color || text == "" {
		return text
	}
	return string(i) + text + reset
}

// Bold is for headings.
func (s Style) Bold(text string) string { return s.paint(bold, text) }

// Faint is for details.
func (s Style) Faint(text string) string { return s.paint(faint, text) }

// Good is for what is right, or is added.
func (s Style) Good(text string) string { return s.paint(green, text) }

// Notice is for changes and warnings.
func (s Style) Notice(text string) string { return s.paint(yellow, text) }

// Bad is for errors, and for what is lost.
func (s Style) Bad(text string) string { return s.paint(red, text) }
