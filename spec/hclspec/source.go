package hclspec

import (
	"bytes"
	"fmt"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
)

// Source is the text of one file. Diagnostics contain its name, and file() reads files relative to its directory.
type Source struct {
	Name string
	Text []byte
}

// Without these limits a hostile file could exhaust the parser's stack.
const (
	maxSourceBytes = 4 << 20
	maxNesting     = 100
	maxOperators   = 10_000
)

// file is a source and its syntax tree.
type file struct {
	Source
	lineStarts []int
	body       *hclsyntax.Body
}

func newFile(source Source) *file {
	starts := []int{0}
	for i, b := range source.Text {
		if b == '\n' {
			starts = append(starts, i+1)
		}
	}
	return &file{Source: source, lineStarts: starts}
}

// parse sets the body, or returns the syntax errors.
func (f *file) parse() hcl.Diagnostics {
	if diags := f.checkBounds(); diags.HasErrors() {
		return diags
	}
	parsed, diags := hclsyntax.ParseConfig(f.Text, f.Name, hcl.InitialPos)
	for _, diag := range diags {
		// After a missing quote, the lexer reads strings as code and code as strings, so the other errors are spurious.
		if diag.Summary == "Invalid multi-line string" {
			return errorDiagnostics(*diag.Subject, "unterminated string",
				`add the closing quote; for a line break in a string, write \n or use a heredoc`)
		}
	}
	if diags.HasErrors() {
		return diags
	}
	f.body = parsed.Body.(*hclsyntax.Body)
	return nil
}

func (f *file) checkBounds() hcl.Diagnostics {
	if len(f.Text) > maxSourceBytes {
		return errorDiagnostics(hcl.Range{Filename: f.Name, Start: hcl.InitialPos, End: hcl.InitialPos},
			fmt.Sprintf("the file has %d bytes, which is too large for a spec", len(f.Text)), "split it into several files in a directory")
	}
	brackets := bytes.Count(f.Text, []byte("{")) + bytes.Count(f.Text, []byte("[")) + bytes.Count(f.Text, []byte("("))
	if brackets <= maxNesting && len(f.Text) <= maxOperators {
		return nil // too small to exceed the limits; skip lexing, which dominates the parse time
	}
	tokens, _ := hclsyntax.LexConfig(f.Text, f.Name, hcl.InitialPos)
	depth, operators := 0, 0
	for _, token := range tokens {
		switch token.Type {
		case hclsyntax.TokenOBrace, hclsyntax.TokenOBrack, hclsyntax.TokenOParen,
			hclsyntax.TokenTemplateInterp, hclsyntax.TokenTemplateControl:
			depth++
		case hclsyntax.TokenCBrace, hclsyntax.TokenCBrack, hclsyntax.TokenCParen, hclsyntax.TokenTemplateSeqEnd:
			depth--
		case hclsyntax.TokenBang, hclsyntax.TokenMinus, hclsyntax.TokenPlus, hclsyntax.TokenStar, hclsyntax.TokenSlash,
			hclsyntax.TokenPercent, hclsyntax.TokenQuestion, hclsyntax.TokenAnd, hclsyntax.TokenOr:
			operators++
		}
		if depth > maxNesting || operators > maxOperators {
			return errorDiagnostics(token.Range, "the file is nested too deeply or has too many operators",
				"simplify its expressions")
		}
	}
	return nil
}

func errorDiagnostics(at hcl.Range, summary, detail string) hcl.Diagnostics {
	return hcl.Diagnostics{{Severity: hcl.DiagError, Subject: &at, Summary: summary, Detail: detail}}
}
