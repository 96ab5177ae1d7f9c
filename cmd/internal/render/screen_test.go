package render

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// terminal emulates a terminal of 10 columns and 4 rows, enough to interpret the output of Screen.
type terminal struct {
	rows        [4][10]rune
	row, column int // column is 10 after the last character of a row, until something else follows
}

func (t *terminal) write(text string) {
	for text != "" {
		for escape, do := range map[string]func(){
			"\x1b[H": func() { t.row, t.column = 0, 0 },
			"\x1b[K": func() { t.erase(t.row, min(t.column, 9)) },
			"\x1b[J": func() {
				t.erase(t.row, min(t.column, 9))
				for row := t.row + 1; row < 4; row++ {
					t.erase(row, 0)
				}
			},
			string(red): func() {}, reset: func() {},
			"\r": func() { t.column = 0 },
			"\n": func() {
				if t.row++; t.row == 4 { // scroll
					copy(t.rows[:], t.rows[1:])
					t.row = 3
				}
			},
		} {
			if rest, is := strings.CutPrefix(text, escape); is {
				do()
				text = rest
			}
		}
		if text == "" || text[0] < ' ' {
			continue
		}
		if t.column == 10 {
			t.write("\r\n")
		}
		t.rows[t.row][t.column] = rune(text[0])
		t.column++
		text = text[1:]
	}
}

func (t *terminal) erase(row, from int) {
	for column := from; column < 10; column++ {
		t.rows[row][column] = ' '
	}
}

func (t *terminal) lines() (lines []string) {
	for _, row := range t.rows {
		lines = append(lines, strings.TrimRight(string(row[:]), " "))
	}
	return lines
}

func TestScreenReplacesThePreviousContent(t *testing.T) {
	for _, c := range []struct {
		rule, text string
		want       []string
	}{
		{"a short text", "one\n\ntwo\n", []string{"one", "", "two", ""}},
		{"a text that fits exactly", "one\ntwo\nthree\nfour\n", []string{"one", "two", "three", "four"}},
		{"a line as long as the terminal is wide", "0123456789\ntwo", []string{"0123456789", "two", "", ""}},
		{"a longer line", "0123456789a\ntwo", []string{"0123456789", "a", "two", ""}},
		{"colors take no space", string(red) + "012345678" + reset + "9\ntwo", []string{"0123456789", "two", "", ""}},
		{"too many lines", "one\n0123456789a\nthree\nfour", []string{"one", "0123456789", "a", "... and 2~"}},
		{"a long line that does not fit as a whole", "one\ntwo\n0123456789a\nfour", []string{"one", "two", "... and 2~", ""}},
	} {
		t.Run(c.rule, func(t *testing.T) {
			var screen terminal
			screen.write("\x1b[H" + strings.Repeat("x", 40)) // the previous content
			screen.write(strings.ReplaceAll(Screen(c.text, 10, 4), "…", "~"))
			if diff := cmp.Diff(c.want, screen.lines()); diff != "" {
				t.Error(diff)
			}
		})
	}
}
