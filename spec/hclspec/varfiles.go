package hclspec

import (
	"bytes"
	"slices"

	"github.com/hashicorp/hcl/v2/hclsyntax"
)

// SourceVarFiles returns the var_files of a spec's source block without evaluating anything, because they are needed to
// evaluate the spec. It returns false if there is no source block, or if var_files is not a list of literal strings.
func SourceVarFiles(sources []Source) (files []string, literal bool) {
	for _, source := range sources {
		f := newFile(source)
		// The search avoids parsing most files. Syntax errors are reported by the evaluation.
		if !bytes.Contains(source.Text, []byte("source")) || f.parse().HasErrors() {
			continue
		}
		for _, cluster := range f.body.Blocks {
			i := slices.IndexFunc(cluster.Body.Blocks, func(b *hclsyntax.Block) bool { return b.Type == "source" })
			if cluster.Type == "cluster" && i >= 0 {
				return literalStrings(cluster.Body.Blocks[i].Body.Attributes["var_files"])
			}
		}
	}
	return nil, false
}

// literalStrings returns the value of an attribute that is a list of literal strings. A nil attribute is an empty list.
func literalStrings(attr *hclsyntax.Attribute) (list []string, literal bool) {
	if attr == nil {
		return nil, true
	}
	tuple, ok := attr.Expr.(*hclsyntax.TupleConsExpr)
	if !ok {
		return nil, false
	}
	for _, element := range tuple.Exprs {
		template, ok := element.(*hclsyntax.TemplateExpr)
		if !ok || !template.IsStringLiteral() {
			return nil, false
		}
		v, _ := template.Value(nil)
		list = append(list, v.AsString())
	}
	return list, true
}
