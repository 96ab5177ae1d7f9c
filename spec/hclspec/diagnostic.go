package hclspec

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/spec"
)

// Diagnostic is an error or a warning about a spec, with its source position.
type Diagnostic struct {
	Severity spec.Severity `json:"severity"`
	// File is the name of the source. If the diagnostic has no position, File is empty and the lines and columns are
	// zero.
	File string `json:"file,omitempty"`
	// Line and Column start at 1. Columns count characters, and EndColumn is exclusive.
	Line      int `json:"line,omitempty"`
	Column    int `json:"column,omitempty"`
	EndLine   int `json:"end_line,omitempty"`
	EndColumn int `json:"end_column,omitempty"`
	// Path locates the value in the spec, as in spec.Problem. It may be empty.
	Path string `json:"path,omitempty"`
	// Summary describes the problem, and Detail how to fix it.
	Summary string `json:"summary"`
	Detail  string `json:"detail,omitempty"`
	// Snippet is the text of Line. It is empty if the line may contain a secret.
	Snippet string `json:"snippet,omitempty"`
}

// Diagnostics are errors and warnings in source order.
type Diagnostics []Diagnostic

// HasErrors reports whether there is an error, so that the spec cannot be used.
func (ds Diagnostics) HasErrors() bool { return ds.Errors() > 0 }

// Errors returns the number of errors.
func (ds Diagnostics) Errors() int { return ds.count(spec.SeverityError) }

// Warnings returns the number of warnings.
func (ds Diagnostics) Warnings() int { return ds.count(spec.SeverityWarning) }

func (ds Diagnostics) count(severity spec.Severity) int {
	n := 0
	for _, d := range ds {
		if d.Severity == severity {
			n++
		}
	}
	return n
}

// Error implements error. It returns all diagnostics, rendered without color.
func (ds Diagnostics) Error() string { return strings.TrimSuffix(ds.Text(false), "\n") }

// maxSummaryBytes limits the summary returned by First, in bytes.
const maxSummaryBytes = 300

// First returns the first error on one line, with the number of further errors. It returns "" if there are no errors.
func (ds Diagnostics) First() string {
	for _, d := range ds {
		if d.Severity != spec.SeverityError {
			continue
		}
		text := d.Summary
		if len(text) > maxSummaryBytes { // it may quote names of any length
			text = strings.ToValidUTF8(text[:maxSummaryBytes], "") + "..."
		}
		if d.File != "" {
			text = fmt.Sprintf("%s:%d:%d: %s", d.File, d.Line, d.Column, text)
		}
		if n := ds.Errors(); n > 1 {
			text += fmt.Sprintf(" (and %d more: ramctrl validate)", n-1)
		}
		return text
	}
	return ""
}

// sort orders ds by position, with files in source order. Diagnostics without a position come first.
func (ds Diagnostics) sort(fileOrder map[string]int) {
	slices.SortStableFunc(ds, func(a, b Diagnostic) int {
		return cmp.Or(
			cmp.Compare(fileOrder[a.File], fileOrder[b.File]),
			cmp.Compare(a.Line, b.Line),
			cmp.Compare(a.Column, b.Column),
		)
	})
}
