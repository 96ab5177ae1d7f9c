package hclspec

import (
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"
	"github.com/zclconf/go-cty/cty/function"

	"github.com/ramhq/ram/spec"
)

// reader is the state of one call of Parse.
type reader struct {
	opts      Options
	files     map[string]*file
	order     map[string]int // of files, for sorting
	sourceMap sourceMap
	// secret removes values from all diagnostics.
	secret redactor
	diags  Diagnostics

	// scope is the module's scope during a module call, and the spec's scope otherwise.
	scope *scope
	// scopes has the scope of each attribute in the cluster blocks of modules.
	scopes map[hclsyntax.Expression]*scope
	// each is the value of "each" inside a block with for_each, and cty.NilVal elsewhere.
	each cty.Value
	// functions are the functions for the expressions of each file, created on first use.
	functions map[string]map[string]function.Function
	// parts are the contents of the cluster blocks of modules.
	parts       []*hclsyntax.Body
	moduleCalls int
	// incomplete is set if a module could not be read. The cluster block is then skipped, because parts of it may be
	// missing.
	incomplete bool
}

func newReader(sources []Source, opts Options) *reader {
	r := &reader{
		opts:      opts,
		files:     make(map[string]*file, len(sources)),
		order:     make(map[string]int, len(sources)),
		sourceMap: newSourceMap(),
		scope:     newScope(nil),
		scopes:    map[hclsyntax.Expression]*scope{},
		functions: map[string]map[string]function.Function{},
	}
	r.addFiles(sources)
	return r
}

func (r *reader) addFiles(sources []Source) {
	for _, source := range sources {
		r.files[source.Name] = newFile(source)
		if r.order[source.Name] == 0 {
			r.order[source.Name] = len(r.order) + 1
		}
	}
}

// errorAt reports an error at a source range.
func (r *reader) errorAt(at hcl.Range, detail, format string, args ...any) {
	r.diags = append(r.diags, r.locate(at, Diagnostic{
		Severity: spec.SeverityError,
		Summary:  fmt.Sprintf(format, args...),
		Detail:   detail,
	}))
}

// secretAt is like errorAt for a line that must not be shown.
func (r *reader) secretAt(at hcl.Range, detail, format string, args ...any) {
	r.errorAt(at, detail, format, args...)
	r.diags[len(r.diags)-1].Snippet = ""
}

// addHCL adds the diagnostics of the HCL library.
func (r *reader) addHCL(diags hcl.Diagnostics) {
	for _, diag := range diags {
		d := Diagnostic{Severity: spec.SeverityError}
		d.Summary, d.Detail = translateDiagnostic(diag)
		if diag.Severity == hcl.DiagWarning {
			d.Severity = spec.SeverityWarning
		}
		if diag.Subject != nil {
			d = r.locate(*diag.Subject, d)
		}
		r.diags = append(r.diags, d)
	}
}

// translateDiagnostic converts a diagnostic of the HCL library into a summary and a suggested fix.
func translateDiagnostic(diag *hcl.Diagnostic) (summary, detail string) {
	// After a prefix from the library, the error of a function may have the form "problem; remedy".
	if diag.Summary == "Invalid function argument" {
		if _, message, ok := strings.Cut(diag.Detail, " parameter: "); ok {
			summary, detail, _ = strings.Cut(strings.TrimSuffix(message, "."), "; ")
			return summary, detail
		}
	}
	if message, suggestion, ok := strings.Cut(diag.Detail, " Did you mean "); ok {
		return sentence(strings.TrimSuffix(message, ".")), "write " + strings.Trim(suggestion, `"?`)
	}
	return sentence(diag.Summary), strings.TrimSuffix(diag.Detail, ".")
}

// sentence converts a title of the HCL library to the style of a summary: lower case, without a final period.
func sentence(title string) string {
	title = strings.TrimSuffix(title, ".")
	if len(title) > 1 && title[1] >= 'a' && title[1] <= 'z' {
		return strings.ToLower(title[:1]) + title[1:]
	}
	return title
}

func (r *reader) locate(at hcl.Range, d Diagnostic) Diagnostic {
	d.File = at.Filename
	d.Line, d.Column = at.Start.Line, at.Start.Column
	d.EndLine, d.EndColumn = at.End.Line, at.End.Column
	if f, ok := r.files[at.Filename]; ok {
		d.Snippet = snippet(f.Text, f.lineStarts, d.Line)
	}
	return d
}

// addProblems adds validation problems, except those caused by an error that was already reported.
func (r *reader) addProblems(problems []spec.Problem) {
	for _, p := range problems {
		if r.sourceMap.reported(p.Path) {
			continue
		}
		d := Diagnostic{Severity: p.Severity, Path: p.Path, Summary: p.Summary, Detail: p.Detail}
		if at, ok := r.sourceMap.find(p.Path); ok {
			d = r.locate(at, d)
		}
		if p.Secret {
			d.Snippet = ""
		}
		r.diags = append(r.diags, d)
	}
}

// diagnostics returns all diagnostics, sorted and without secrets.
func (r *reader) diagnostics() Diagnostics {
	for i := range r.diags {
		d := &r.diags[i]
		d.Summary, d.Detail = r.secret.Redact(d.Summary), r.secret.Redact(d.Detail)
		// The line is dropped instead of masked, because masking would shift its columns.
		if r.secret.Redact(d.Snippet) != d.Snippet {
			d.Snippet = ""
		}
	}
	r.diags.sort(r.order)
	seen := map[Diagnostic]bool{} // for_each and module calls evaluate the same text repeatedly
	r.diags = slices.DeleteFunc(r.diags, func(d Diagnostic) bool {
		repeated := seen[d]
		seen[d] = true
		return repeated
	})
	return r.diags
}

// blocksOf returns the top-level blocks of a kind, in the order of the sources.
func (r *reader) blocksOf(sources []Source, kind string) []*hclsyntax.Block {
	var blocks []*hclsyntax.Block
	for _, source := range sources {
		if body := r.files[source.Name].body; body != nil {
			blocks = append(blocks, blocksOfType(body.Blocks, kind)...)
		}
	}
	return blocks
}

func headerOf(b *hclsyntax.Block) hcl.Range { return b.DefRange() }
