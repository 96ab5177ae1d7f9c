package hclspec

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"
)

// scope contains the names that the expressions of the spec, or of one call of a module, can refer to.
type scope struct {
	variables, locals, modules map[string]cty.Value
	// The declared names, including those without a value because of an error.
	declaredVariables, declaredLocals, declaredModules []string
	// callers are the directories of the modules that are being called, outermost first and ending with this one.
	callers []string
	roots   map[string]cty.Value // var, local and module; nil after a change
}

func newScope(callers []string) *scope {
	return &scope{
		variables: map[string]cty.Value{}, locals: map[string]cty.Value{}, modules: map[string]cty.Value{},
		callers: callers,
	}
}

func (s *scope) changed() { s.roots = nil }

func (r *reader) scopeOf(expr hclsyntax.Expression) *scope { return cmp.Or(r.scopes[expr], r.scope) }

// context returns the variables and functions for the expression of an attribute.
func (r *reader) context(expr hclsyntax.Expression) *hcl.EvalContext {
	s, file := r.scopeOf(expr), expr.Range().Filename
	if s.roots == nil {
		s.roots = map[string]cty.Value{
			"var": cty.ObjectVal(s.variables), "local": cty.ObjectVal(s.locals), "module": cty.ObjectVal(s.modules),
		}
	}
	if r.functions[file] == nil {
		r.functions[file] = functions(file, r.opts)
	}
	ctx := &hcl.EvalContext{Variables: s.roots, Functions: r.functions[file]}
	if r.each != cty.NilVal {
		ctx.Variables = maps.Clone(s.roots)
		ctx.Variables["each"] = r.each
	}
	return ctx
}

// eval evaluates an expression. Ok is false if eval has reported an error, or if the value depends on another
// expression that had an error.
func (r *reader) eval(expr hclsyntax.Expression) (v cty.Value, ok bool) {
	if !r.checkReferences(expr) {
		return cty.DynamicVal, false
	}
	v, diags := expr.Value(r.context(expr))
	if diags.HasErrors() {
		r.addHCL(diags)
		return cty.DynamicVal, false
	}
	return v, v.IsWhollyKnown()
}

// checkReferences reports references to undefined names. Unlike the HCL library, it suggests similar names, and
// suggests quoting a bare word. It returns false if it has reported one.
func (r *reader) checkReferences(expr hclsyntax.Expression) bool {
	ok, s := true, r.scopeOf(expr)
	for _, reference := range expr.Variables() {
		at := reference.SourceRange()
		root := reference.RootName()
		declared, kind := s.declaredVariables, "variable"
		switch root {
		case "var":
		case "local":
			declared, kind = s.declaredLocals, "local value"
		case "module":
			declared, kind = s.declaredModules, "module"
		case "each":
			if r.each == cty.NilVal {
				r.errorAt(at, "add for_each to the block, and remove its name", "each exists only in a block with for_each")
				ok = false
			}
			continue
		default:
			r.errorAt(at, s.bareWordHint(root, len(reference) == 1), "%q is not a value", root)
			ok = false
			continue
		}
		name, named := attributeOf(reference)
		if !named {
			continue // the library checks a computed name
		}
		if !slices.Contains(declared, name) {
			detail := fmt.Sprintf("declare it: variable %q { }", name)
			switch root {
			case "local":
				detail = fmt.Sprintf("declare it: locals { %s = ... }", name)
			case "module":
				detail = fmt.Sprintf("declare it: module %q { source = ... }", name)
			}
			if near := nearest(name, declared); near != "" {
				detail = fmt.Sprintf("write %s.%s", root, near)
			}
			r.errorAt(at, detail, "there is no %s %q", kind, name)
			ok = false
		}
	}
	return ok
}

func (s *scope) bareWordHint(word string, alone bool) string {
	if slices.Contains(s.declaredVariables, word) {
		return "write var." + word
	}
	if slices.Contains(s.declaredLocals, word) {
		return "write local." + word
	}
	if alone {
		return fmt.Sprintf("write it in quotes: %q", word)
	}
	return "only var.NAME, local.NAME and module.NAME.OUTPUT can be referred to"
}

// attributeOf returns the name in a reference such as local.name or local["name"]. It returns false if the name is
// computed or missing.
func attributeOf(reference hcl.Traversal) (string, bool) {
	if len(reference) < 2 {
		return "", false
	}
	switch step := reference[1].(type) {
	case hcl.TraverseAttr:
		return step.Name, true
	case hcl.TraverseIndex:
		if step.Key.Type() == cty.String {
			return step.Key.AsString(), true
		}
	}
	return "", false
}
