package hclspec

import (
	"bytes"
	"maps"
	"slices"
	"strings"
)

// Comments are comments on the parts of a spec, by path as in spec.Problem. The empty path is the whole spec.
type Comments struct {
	// Before are lines above a part.
	Before map[string][]string
	// After is appended to the first line of a part.
	After map[string]string
}

// Annotate adds comments to text produced by Encode, and separates its parts with blank lines. A comment on a part that
// the text omits is attached to the innermost enclosing part.
func Annotate(text []byte, comments Comments) []byte {
	source := Source{Name: "spec", Text: text}
	// Read the spec only to fill r.sourceMap, which maps paths to positions.
	r := newReader([]Source{source}, Options{})
	r.parseSyntax([]Source{source})
	r.mergeAndRead(r.blocksOf([]Source{source}, "cluster"), []Source{source})

	before, after := map[int][]string{}, map[int][]string{} // by line number, from 1
	for _, path := range slices.Sorted(maps.Keys(comments.Before)) {
		if at, found := r.sourceMap.find(path); found {
			before[at.Start.Line] = append(before[at.Start.Line], comments.Before[path]...)
		}
	}
	for _, path := range slices.Sorted(maps.Keys(comments.After)) {
		at, found := r.sourceMap.find(path)
		if comment := comments.After[path]; found && !slices.Contains(after[at.Start.Line], comment) {
			after[at.Start.Line] = append(after[at.Start.Line], comment)
		}
	}
	var out bytes.Buffer
	number := 0
	for line := range bytes.Lines(text) {
		number++
		if code := bytes.TrimSpace(line); len(before[number]) > 0 || opens(code) {
			out.WriteByte('\n') // Format removes it if it is superfluous
		}
		for _, comment := range before[number] {
			out.WriteString(strings.TrimRight("# "+oneLine(comment), " ") + "\n")
		}
		out.Write(bytes.TrimRight(line, "\n"))
		if trailing := after[number]; len(trailing) > 0 {
			out.WriteString(" # " + oneLine(strings.Join(trailing, ", ")))
		}
		out.WriteByte('\n')
	}
	formatted, err := Format(source.Name, out.Bytes())
	if err != nil {
		panic("hclspec: the annotated spec has a syntax error: " + err.Error())
	}
	return formatted
}

// oneLine collapses white space, so that a newline cannot terminate the comment.
func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }
