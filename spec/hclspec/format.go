package hclspec

import (
	"bytes"
	"regexp"

	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/hashicorp/hcl/v2/hclwrite"

	"github.com/hashicorp/hcl/v2"
)

// crlf matches the carriage returns at the end of a line. A comment may end with several.
var crlf = regexp.MustCompile(`\r+(\n|$)`)

// Format returns a spec in the canonical layout: two-space indentation, aligned equals signs, no trailing white space,
// no consecutive blank lines, no blank lines at the start or end of a block, and one final newline. It is idempotent.
// On a syntax error, the error is of type Diagnostics and refers to the file as name.
func Format(name string, text []byte) ([]byte, error) {
	r := newReader([]Source{{Name: name, Text: text}}, Options{})
	if !r.parseSyntax([]Source{{Name: name, Text: text}}) {
		return nil, r.diagnostics()
	}
	text = crlf.ReplaceAllLiteral(text, []byte("\n"))
	return tidyLines(hclwrite.Format(text)), nil
}

// tidyLines removes superfluous empty lines and white space, except inside heredocs and multi-line comments.
func tidyLines(text []byte) []byte {
	verbatim := verbatimLines(text) // by line number, which begins at 1
	lines := bytes.Split(bytes.TrimRight(text, "\n"), []byte("\n"))
	var out [][]byte
	for i, line := range lines {
		if verbatim[i+1] {
			out = append(out, line)
			continue
		}
		line = bytes.TrimRight(line, " \t\r")
		followsEmptyLine := len(out) > 0 && len(out[len(out)-1]) == 0
		if len(line) == 0 {
			atBlockStart := len(out) == 0 || opens(out[len(out)-1])
			if atBlockStart || followsEmptyLine {
				continue
			}
		}
		// Remove an empty line before a closing bracket, unless it belongs to a heredoc or a comment. verbatim[i] is
		// the previous line.
		if closes(line) && followsEmptyLine && !verbatim[i] {
			out = out[:len(out)-1]
		}
		out = append(out, line)
	}
	for len(out) > 0 && len(out[len(out)-1]) == 0 {
		out = out[:len(out)-1]
	}
	if len(out) == 0 {
		return nil
	}
	return append(bytes.Join(out, []byte("\n")), '\n')
}

// opens reports whether a line ends with an opening brace or bracket that is not part of a comment.
func opens(line []byte) bool {
	tokens, _ := hclsyntax.LexConfig(line, "", hcl.InitialPos)
	last := len(tokens) - 2 // before the end of the input
	return last >= 0 && (tokens[last].Type == hclsyntax.TokenOBrace || tokens[last].Type == hclsyntax.TokenOBrack)
}

func closes(line []byte) bool {
	trimmed := bytes.TrimSpace(line)
	return len(trimmed) > 0 && (trimmed[0] == '}' || trimmed[0] == ']')
}

// verbatimLines returns the numbers, from 1, of the lines that begin inside a heredoc or a comment.
func verbatimLines(text []byte) map[int]bool {
	lines := map[int]bool{}
	tokens, _ := hclsyntax.LexConfig(text, "", hcl.InitialPos)
	heredocStart := 0
	for _, token := range tokens {
		from, to := token.Range.Start.Line, token.Range.End.Line
		switch token.Type {
		case hclsyntax.TokenOHeredoc:
			heredocStart = from
		case hclsyntax.TokenCHeredoc:
			for line := heredocStart + 1; line <= from; line++ {
				lines[line] = true
			}
		case hclsyntax.TokenComment:
			if token.Range.End.Column == 1 {
				to-- // the comment includes its newline
			}
			for line := from + 1; line <= to; line++ {
				lines[line] = true
			}
		}
	}
	return lines
}
