package render

import (
	"slices"
	"strings"
	"unicode/utf8"
)

// column is one column of a table whose rows show values of type T.
type column[T any] struct {
	title string
	right bool // right-aligned
	cell  func(T) cell
}

type cell struct {
	text string
	ink  ink
}

func plain(text string) cell { return cell{text: text} }

// table formats values as aligned columns, one row per value, under a header.
type table[T any] struct {
	style   Style
	indent  string
	columns []column[T]
	// untitled omits the header, to continue an earlier table.
	untitled bool
}

// fitted returns the table without as many of the optional columns, in their order, as the terminal's width requires.
// A verbose style keeps all columns.
func (t table[T]) fitted(values []T, optional ...string) table[T] {
	for _, title := range optional {
		if t.style.Verbose || fits(t.format(values), t.style.Width) {
			break
		}
		t.columns = slices.DeleteFunc(slices.Clone(t.columns), func(c column[T]) bool { return c.title == title })
	}
	return t
}

func (t table[T]) format(values []T) string {
	header := make([]cell, len(t.columns))
	for i, c := range t.columns {
		header[i] = cell{text: c.title, ink: bold}
	}
	lines := [][]cell{header}
	for _, v := range values {
		line := make([]cell, len(t.columns))
		for i, c := range t.columns {
			line[i] = c.cell(v)
			line[i].text = printable(line[i].text) // the text may be untrusted, for example from a backup repository
		}
		lines = append(lines, line)
	}
	widths := make([]int, len(t.columns))
	for _, line := range lines {
		for i, c := range line {
			widths[i] = max(widths[i], utf8.RuneCountInString(c.text))
		}
	}
	if t.untitled {
		lines = lines[1:]
	}
	var out strings.Builder
	for _, line := range lines {
		out.WriteString(t.indent + t.line(line, widths) + "\n")
	}
	return out.String()
}

// line formats a row without trailing spaces.
func (t table[T]) line(cells []cell, widths []int) string {
	var line strings.Builder
	for i, c := range cells {
		if i > 0 {
			line.WriteString("  ")
		}
		text, pad := t.style.paint(c.ink, c.text), strings.Repeat(" ", widths[i]-utf8.RuneCountInString(c.text))
		if t.columns[i].right {
			line.WriteString(pad + text)
		} else {
			line.WriteString(text + pad)
		}
	}
	return strings.TrimRight(line.String(), " ")
}
