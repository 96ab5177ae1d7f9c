package hclspec

import (
	"cmp"
	"maps"
	"slices"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"
	"github.com/zclconf/go-cty/cty/convert"
	"github.com/zclconf/go-cty/cty/function"

	"github.com/ramhq/ram/spec"
)

// localValues computes the local values and calls the modules of a scope, in dependency order. Only its
// evaluation shows what a computed name, as in local[var.name], depends on. Every value is therefore unknown at first,
// and an expression with such a name is postponed until its result is known.
type localValues struct {
	r     *reader
	attrs map[string]*hclsyntax.Attribute
	calls map[string]*hclsyntax.Block
	state map[string]visit // by reference, such as "local.hosts"
	// unresolved is the position of a computed name that has postponed a value in this round, or nil.
	unresolved *hcl.Range
	// stalls counts the consecutive rounds before this one that have finished no value.
	stalls int
	// doubtful has the results that were accepted although try or can hid an error, which an unknown value may have caused.
	doubtful map[*hclsyntax.Attribute]cty.Value
}

type visit int

const (
	unvisited visit = iota
	visiting
	postponed
	done
)

// The result of an expression can be wrong while it sees unknown values: a conversion fails on an unknown type, and try
// hides that. These are the numbers of stalls after which such a result is accepted, so the least doubtful come first.
const (
	// stallsForWhole applies to an expression that sees itself, or all of local or module.
	stallsForWhole = 1
	// stallsForFailing applies to such an expression if a part of it fails, even within try or can.
	stallsForFailing = 2
	// stallsForUnfinished applies to one that selects another unfinished value, which only an unused branch may do.
	stallsForUnfinished = 3
)

// readLocalsAndModules adds the values of all locals blocks, and the outputs of all module blocks, to the scope.
func (r *reader) readLocalsAndModules(sources []Source) {
	l := localValues{
		r: r, attrs: map[string]*hclsyntax.Attribute{}, calls: map[string]*hclsyntax.Block{}, state: map[string]visit{},
		doubtful: map[*hclsyntax.Attribute]cty.Value{},
	}
	for _, b := range r.blocksOf(sources, "module") {
		l.declareModule(b)
	}
	for _, b := range r.blocksOf(sources, "locals") {
		if len(b.Labels) > 0 {
			r.errorAt(headerOf(b), "write locals { }", "a locals block has no label")
		}
		for _, inner := range b.Body.Blocks {
			r.errorAt(headerOf(inner), "write name = value", "a locals block has no blocks")
		}
		l.declare(b.Body.Attributes)
	}
	r.scope.changed()
	for l.stalls <= stallsForUnfinished {
		finished := len(l.state)
		l.unresolved = nil
		for _, name := range r.scope.declaredModules {
			l.call(name)
		}
		for _, name := range r.scope.declaredLocals {
			l.compute(name)
		}
		maps.DeleteFunc(l.state, func(_ string, v visit) bool { return v == postponed })
		l.stalls++
		if len(l.state) > finished {
			l.stalls = 0
		}
	}
	if l.unresolved == nil {
		l.checkDoubtful()
		return
	}
	r.incomplete = true
	if !r.diags.HasErrors() { // a value also stays unknown after an error
		r.errorAt(*l.unresolved, "refer only to values that do not depend on the result",
			"this expression needs a value that refers to itself, directly or through others")
	}
}

// checkDoubtful reports each doubtful result that differs now that all values are known.
func (l *localValues) checkDoubtful() {
	for _, attr := range slices.SortedFunc(maps.Keys(l.doubtful), compareByPosition) {
		final, diags := attr.Expr.Value(l.r.context(attr.Expr))
		if diags.HasErrors() || !final.IsWhollyKnown() {
			continue // only an unused branch can have changed, or another value has an error
		}
		final, _ = final.UnmarkDeep()
		if accepted, _ := l.doubtful[attr].UnmarkDeep(); !accepted.RawEquals(final) {
			l.r.errorAt(attr.Expr.Range(), "select each value by its name, as in local.NAME",
				"this expression needs a value that cannot be computed before it")
		}
	}
}

func (l *localValues) declareModule(b *hclsyntax.Block) {
	if len(b.Labels) != 1 || !hclsyntax.ValidIdentifier(b.Labels[0]) {
		l.r.errorAt(headerOf(b), `write module "name" { }`, "a module block must have a name, which is an identifier")
		l.r.incomplete = true
		return
	}
	name := b.Labels[0]
	if first, twice := l.calls[name]; twice {
		l.r.errorAt(headerOf(b), "rename it; the first is at "+formatPosition(headerOf(first)), "module %q is declared twice", name)
		l.r.incomplete = true
		return
	}
	l.calls[name] = b
	l.r.scope.modules[name] = cty.DynamicVal
	l.r.scope.declaredModules = append(l.r.scope.declaredModules, name)
}

// call evaluates a module block once, after the values that its arguments refer to. After an error its outputs are
// unknown, so that expressions which use them cause no further errors.
func (l *localValues) call(name string) {
	b := l.calls[name]
	// A reference to an undeclared module is reported when its expression is evaluated.
	if l.state["module."+name] != unvisited || b == nil {
		return
	}
	l.state["module."+name] = visiting
	outputs := cty.DynamicVal
	hasCycle := func(a *hclsyntax.Attribute) bool { return !l.computeDependencies(a) }
	switch arguments := inTextOrder(b.Body.Attributes); {
	case slices.ContainsFunc(arguments, hasCycle):
		l.r.incomplete = true
	case slices.ContainsFunc(arguments, l.mustWait):
		l.state["module."+name] = postponed
		return
	default:
		outputs = l.r.callModule(b)
	}
	l.r.scope.modules[name] = outputs
	l.r.scope.changed()
	l.state["module."+name] = done
}

func (l *localValues) declare(attrs hclsyntax.Attributes) {
	for _, attr := range inTextOrder(attrs) {
		if first, twice := l.attrs[attr.Name]; twice {
			l.r.errorAt(attr.NameRange, "remove one of them; the first is at "+formatPosition(first.NameRange),
				"local value %q is declared twice", attr.Name)
			continue
		}
		l.attrs[attr.Name] = attr
		l.r.scope.locals[attr.Name] = cty.DynamicVal
		l.r.scope.declaredLocals = append(l.r.scope.declaredLocals, attr.Name)
	}
}

// compute evaluates a local value once, after the values that it refers to. After an error the value is unknown.
func (l *localValues) compute(name string) {
	attr := l.attrs[name]
	// A reference to an undeclared value is reported when its expression is evaluated.
	if l.state["local."+name] != unvisited || attr == nil {
		return
	}
	l.state["local."+name] = visiting
	value := cty.DynamicVal
	if l.computeDependencies(attr) {
		if l.mustWait(attr) {
			l.state["local."+name] = postponed
			return
		}
		if v, ok := l.r.eval(attr.Expr); ok {
			value = v
			if spec.IsSecretName(name) && isLiteralString(v) {
				l.r.reportLiteralSecret(attr.Range(), name, v)
			}
		}
	}
	l.r.scope.locals[name] = value
	l.r.scope.changed()
	l.state["local."+name] = done
}

// isLiteralString reports whether v is a string written literally in the spec.
func isLiteralString(v cty.Value) bool {
	bare, _ := v.Unmark()
	return !v.HasMarkDeep(external) && !v.HasMarkDeep(sensitive) && textOf(bare) != ""
}

// computeDependencies computes the local values and modules that an expression refers to. It returns false if the
// references form a cycle.
func (l *localValues) computeDependencies(attr *hclsyntax.Attribute) bool {
	for _, reference := range attr.Expr.Variables() {
		needed, named := attributeOf(reference)
		kind, compute := "local value", l.compute
		if reference.RootName() == "module" {
			kind, compute = "module", l.call
		} else if reference.RootName() != "local" {
			continue
		}
		if !named {
			continue // see mustWait
		}
		if l.state[reference.RootName()+"."+needed] == visiting {
			l.r.errorAt(reference.SourceRange(), "remove one of the references",
				"%s %q refers to itself, directly or through others", kind, needed)
			return false
		}
		compute(needed)
	}
	return true
}

// mustWait reports whether an expression needs a postponed value, or an unknown one with a computed name.
func (l *localValues) mustWait(attr *hclsyntax.Attribute) bool {
	var computed []hcl.Range
	for _, reference := range attr.Expr.Variables() {
		root := reference.RootName()
		needed, named := attributeOf(reference)
		if l.state[root+"."+needed] == postponed {
			return true
		}
		if !named && (root == "local" || root == "module") {
			computed = append(computed, reference.SourceRange())
		}
	}
	if len(computed) == 0 {
		return false
	}
	keys, isUnknown := l.traceKeys(attr.Expr)
	needed := 0
	for _, reference := range computed {
		needed = max(needed, l.stallsNeeded(keys[reference]))
	}
	fails := needed > 0 && l.hasFailingPart(attr.Expr)
	if fails {
		needed = max(needed, stallsForFailing)
	}
	if isUnknown || l.stalls < needed {
		l.unresolved = &computed[0]
		return true
	}
	delete(l.doubtful, attr) // the argument of a module can be accepted in several rounds
	if !fails {
		return false
	}
	// An error that is not hidden is reported by the caller's evaluation.
	if v, diags := attr.Expr.Value(l.r.context(attr.Expr)); !diags.HasErrors() {
		l.doubtful[attr] = v
	}
	return false
}

// hasFailingPart reports whether an expression has an error, including one that try or can would hide.
func (l *localValues) hasFailingPart(expr hclsyntax.Expression) bool {
	// HCL evaluates the arguments of an ordinary function, and reports their errors.
	strict := function.New(&function.Spec{
		VarParam: &function.Parameter{Type: cty.DynamicPseudoType, AllowNull: true},
		Type:     function.StaticReturnType(cty.DynamicPseudoType),
		Impl:     func([]cty.Value, cty.Type) (cty.Value, error) { return cty.DynamicVal, nil },
	})
	ctx := l.r.context(expr).NewChild()
	ctx.Functions = map[string]function.Function{"try": strict, "can": strict}
	_, diags := expr.Value(ctx)
	return diags.HasErrors()
}

// stallsNeeded returns the number of stalls after which a reference to local or module no longer postpones its
// expression. key is nil if the reference is not the subject of an index or a lookup.
func (l *localValues) stallsNeeded(key *recordedKey) (stalls int) {
	if key == nil {
		return stallsForWhole
	}
	for _, name := range key.names {
		isDeclared := key.root == "local" && l.attrs[name] != nil || key.root == "module" && l.calls[name] != nil
		switch state := l.state[key.root+"."+name]; {
		case state == visiting:
			stalls = stallsForWhole
		case isDeclared && state != done:
			return stallsForUnfinished
		}
	}
	return stalls
}

// traceKeys evaluates an expression, and returns the keys of its indexes and lookups by the position of their subject.
// A key cannot be evaluated alone, because it may depend on the variable of a loop. isUnknown is set if the expression
// has no error, and its result is not wholly known.
func (l *localValues) traceKeys(expr hclsyntax.Expression) (keys map[hcl.Range]*recordedKey, isUnknown bool) {
	keys = map[hcl.Range]*recordedKey{}
	add := func(subject hclsyntax.Expression, place *hclsyntax.Expression) {
		if root := hcl.ExprAsKeyword(subject); root == "local" || root == "module" {
			keys[subject.Range()] = &recordedKey{Expression: *place, place: place, root: root}
		}
	}
	_ = hclsyntax.VisitAll(expr, func(n hclsyntax.Node) hcl.Diagnostics {
		switch e := n.(type) {
		case *hclsyntax.IndexExpr:
			add(withoutParentheses(e.Collection), &e.Key)
		case *hclsyntax.FunctionCallExpr:
			if e.Name == "lookup" && len(e.Args) > 1 {
				add(withoutParentheses(e.Args[0]), &e.Args[1])
			}
		}
		return nil
	})
	for _, key := range keys {
		*key.place = key
	}
	v, diags := expr.Value(l.r.context(expr))
	for _, key := range keys {
		*key.place = key.Expression
	}
	return keys, !diags.HasErrors() && !v.IsWhollyKnown()
}

// recordedKey stands in for the key of an index or a lookup, and records the names to which it evaluates. It omits an
// unknown name, which results from another selection or from an error.
type recordedKey struct {
	hclsyntax.Expression
	place *hclsyntax.Expression // where the key is in the syntax tree
	root  string                // "local" or "module"
	names []string
}

// Value implements hcl.Expression.
func (k *recordedKey) Value(ctx *hcl.EvalContext) (cty.Value, hcl.Diagnostics) {
	v, diags := k.Expression.Value(ctx)
	bare, _ := v.UnmarkDeep()
	if name, err := convert.Convert(bare, cty.String); err == nil && textOf(name) != "" {
		k.names = append(k.names, textOf(name))
	}
	return v, diags
}

func withoutParentheses(expr hclsyntax.Expression) hclsyntax.Expression {
	if inner, ok := expr.(*hclsyntax.ParenthesesExpr); ok {
		return withoutParentheses(inner.Expression)
	}
	return expr
}

func inTextOrder(attrs hclsyntax.Attributes) []*hclsyntax.Attribute {
	return slices.SortedFunc(maps.Values(attrs), compareByPosition)
}

func compareByPosition(a, b *hclsyntax.Attribute) int {
	at, other := a.NameRange, b.NameRange
	return cmp.Or(cmp.Compare(at.Filename, other.Filename), cmp.Compare(at.Start.Byte, other.Start.Byte))
}
