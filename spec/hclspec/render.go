package hclspec

import (
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/ramhq/ram/spec"
)

const (
	escapeReset  = "\x1b[0m"
	escapeBold   = "\x1b[1m"
	escapeRed    = "\x1b[1;31m"
	escapeYellow = "\x1b[1;33m"
	escapeCyan   = "\x1b[36m"
)

// Text returns the diagnostics in human-readable form: the position and summary, the source line with the offending
// part underlined, and the suggested fix. With color, it contains ANSI escape sequences.
func (ds Diagnostics) Text(color bool) string {
	var text strings.Builder
	for i, d := range ds {
		if i > 0 {
			text.WriteByte('\n')
		}
		d.render(&text, color)
	}
	return text.String()
}

// visible replaces characters that could redraw the terminal or reverse the text direction, so that an untrusted spec
// cannot conceal its content.
func visible(text string) string {
	return strings.Map(func(r rune) rune {
		if r != '\n' && r != '\t' && !unicode.IsPrint(r) {
			return unicode.ReplacementChar
		}
		return r
	}, text)
}

func (d Diagnostic) render(text *strings.Builder, color bool) {
	d.File = visible(d.File)
	d.Summary = visible(d.Summary)
	d.Snippet = visible(d.Snippet)
	d.Detail = visible(d.Detail)
	paint := func(escape, s string) string {
		if !color || s == "" {
			return s
		}
		return escape + s + escapeReset
	}
	severityColor := escapeRed
	if d.Severity == spec.SeverityWarning {
		severityColor = escapeYellow
	}
	if d.File != "" {
		text.WriteString(paint(escapeBold, fmt.Sprintf("%s:%d:%d:", d.File, d.Line, d.Column)) + " ")
	}
	text.WriteString(paint(severityColor, string(d.Severity)+":") + " " + d.Summary + "\n")
	if d.Snippet != "" {
		gutter := strconv.Itoa(d.Line)
		blank := strings.Repeat(" ", len(gutter))
		line, marker := d.underline()
		fmt.Fprintf(text, "  %s | %s\n", gutter, line)
		fmt.Fprintf(text, "  %s | %s\n", blank, paint(escapeCyan, marker))
	}
	if d.Detail != "" {
		text.WriteString("  " + d.Detail + "\n")
	}
}

// maxSnippet limits the number of characters shown of a source line.
const maxSnippet = 160

// underline returns the source line and a line of carets that marks the diagnostic's range. A long line is cut to the
// part around that range.
func (d Diagnostic) underline() (line, marker string) {
	runes := []rune(strings.ReplaceAll(d.Snippet, "\t", " "))
	start := min(max(d.Column-1, 0), len(runes))
	end := len(runes)
	if d.EndLine == d.Line {
		end = min(max(d.EndColumn-1, start), len(runes))
	}
	if len(runes) > maxSnippet {
		from := max(0, min(start-maxSnippet/4, len(runes)-maxSnippet))
		to := min(len(runes), from+maxSnippet)
		runes = runes[from:to]
		start -= from
		end = min(end, to) - from
	}
	width := max(1, len([]rune(strings.TrimRight(string(runes[start:end]), " "))))
	return string(runes), strings.Repeat(" ", start) + strings.Repeat("^", width)
}

// snippet returns the given line of text, counted from 1, without its line terminator.
func snippet(text []byte, lineStarts []int, line int) string {
	if line < 1 || line > len(lineStarts) {
		return ""
	}
	end := len(text)
	if line < len(lineStarts) {
		end = lineStarts[line]
	}
	s := strings.TrimRight(string(text[lineStarts[line-1]:end]), "\r\n")
	if !utf8.ValidString(s) {
		return ""
	}
	return s
}
