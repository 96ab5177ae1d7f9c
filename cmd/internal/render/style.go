package render

import "time"

// Style controls the appearance of text. The zero value produces plain text.
type Style struct {
	// Color adds ANSI escapes for a terminal.
	Color bool
	// Zone is the time zone of the reader; nil is UTC.
	Zone *time.Location
	// Now is the current time, used to compute ages. If it is zero, times are shown without an age.
	Now time.Time
	// Width is the number of columns that a status or a plan must fit; zero for no limit.
	Width int
	// Verbose makes a status show the details of conditions, and all columns despite Width.
	Verbose bool

	// timeLayout is the layout of a time with its date; empty for time.DateTime.
	timeLayout string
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
	if !s.Color || i == "" || text == "" {
		return text
	}
	return string(i) + text + reset
}

// Bold styles text as a heading.
func (s Style) Bold(text string) string { return s.paint(bold, text) }

// Faint styles text as a detail.
func (s Style) Faint(text string) string { return s.paint(faint, text) }

// Good styles text as a success or an addition.
func (s Style) Good(text string) string { return s.paint(green, text) }

// Notice styles text as a change or a warning.
func (s Style) Notice(text string) string { return s.paint(yellow, text) }

// Bad styles text as an error or a loss.
func (s Style) Bad(text string) string { return s.paint(red, text) }
