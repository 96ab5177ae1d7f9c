package hclspec

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"

	"github.com/ramhq/ram/spec"
)

// Limits on module calls. Without them, a few files that each call the next twice would take exponential time.
const (
	maxModuleDepth = 10
	maxModuleCalls = 100
)

// moduleBlocks are the blocks that a file of a module may have outside of any other block.
var moduleBlocks = []string{"cluster", "variable", "locals", "module", "output"}

// callModule evaluates a module block of the current scope, and returns the module's outputs as an object. The module's
// cluster blocks become part of the cluster. After an error, the outputs are unknown.
//
// The semantics follow https://developer.hashicorp.com/terraform/language/modules/syntax, for local paths only.
func (r *reader) callModule(call *hclsyntax.Block) cty.Value {
	dir, sources, ok := r.loadModule(call)
	if !ok {
		r.incomplete = true
		return cty.DynamicVal
	}
	// The arguments are evaluated in the caller's scope, and everything else in the module's own.
	arguments := r.moduleArguments(call)
	caller := r.scope
	r.scope = newScope(append(slices.Clip(caller.callers), dir))
	defer func() { r.scope = caller }()

	r.checkTopLevel(sources, "a module", moduleBlocks)
	r.readVariables(r.blocksOf(sources, "variable"), func(declared map[string]*variable) map[string]*given {
		return r.bindArguments(call, arguments, declared)
	})
	r.readLocalsAndModules(sources)
	for _, b := range r.blocksOf(sources, "cluster") {
		if len(b.Labels) > 0 {
			r.errorAt(b.LabelRanges[0], "write cluster { }; the spec that calls the module names the cluster",
				"the cluster block of a module has no name")
		}
		r.bindScope(b.Body)
		r.parts = append(r.parts, b.Body)
	}
	return r.readOutputs(r.blocksOf(sources, "output"))
}

// loadModule reads and parses the files of the module that call names. Each call gets separate syntax trees. ok is
// false after an error has been reported.
func (r *reader) loadModule(call *hclsyntax.Block) (dir string, sources []Source, ok bool) {
	path, at, ok := r.moduleSource(call)
	if !ok {
		return "", nil, false
	}
	dir = filepath.Join(filepath.Dir(at.Filename), path)
	r.moduleCalls++
	switch {
	case slices.Contains(r.scope.callers, dir) || dir == filepath.Dir(at.Filename):
		r.errorAt(at, "remove one of the module blocks", "module %s calls itself, directly or through other modules", dir)
		return "", nil, false
	case len(r.scope.callers) >= maxModuleDepth || r.moduleCalls > maxModuleCalls:
		r.errorAt(at, "merge some modules", "a spec can call at most %d modules, nested at most %d deep",
			maxModuleCalls, maxModuleDepth)
		return "", nil, false
	case r.opts.ReadModule == nil:
		r.errorAt(at, "write the module's blocks into the spec", "modules are not available here")
		return "", nil, false
	}
	sources, err := r.opts.ReadModule(dir)
	if err != nil {
		r.errorAt(at, "name a directory of *.hcl files, relative to this file", "cannot read the module: %v", err)
		return "", nil, false
	}
	r.addFiles(sources)
	return dir, sources, r.parseSyntax(sources)
}

// moduleSource returns the source attribute of a module block, which must be a literal relative path.
func (r *reader) moduleSource(call *hclsyntax.Block) (path string, at hcl.Range, ok bool) {
	const example = `write a path that begins with ./ or ../, such as source = "../../modules/postgres"`
	attr := call.Body.Attributes["source"]
	if attr == nil {
		r.errorAt(headerOf(call), example, "module %q has no source", call.Labels[0])
		return "", at, false
	}
	at = attr.Expr.Range()
	if v, diags := attr.Expr.Value(nil); !diags.HasErrors() {
		path = textOf(v)
	}
	if !strings.HasPrefix(path, "./") && !strings.HasPrefix(path, "../") {
		r.errorAt(at, example, "the source of a module must be a local path without variables")
		return "", at, false
	}
	return path, at, true
}

// argument is an evaluated attribute of a module block. The value is unknown after an error.
type argument struct {
	attr  *hclsyntax.Attribute
	value cty.Value
}

func (r *reader) moduleArguments(call *hclsyntax.Block) []argument {
	for _, inner := range call.Body.Blocks {
		r.errorAt(headerOf(inner), "write name = value", "a module block has no blocks")
	}
	var arguments []argument
	for _, attr := range inTextOrder(call.Body.Attributes) {
		if attr.Name == "source" {
			continue
		}
		value, ok := r.eval(attr.Expr)
		if !ok {
			value = cty.DynamicVal
		}
		arguments = append(arguments, argument{attr, value})
	}
	return arguments
}

// bindArguments assigns the arguments of a call to the variables of the module, which is the current scope. It reports
// unknown arguments, literal secrets, and variables that have neither an argument nor a default.
func (r *reader) bindArguments(call *hclsyntax.Block, arguments []argument, declared map[string]*variable) map[string]*given {
	values := map[string]*given{}
	misspelled := map[string]bool{}
	for _, a := range arguments {
		name := a.attr.Name
		v := declared[name]
		if v == nil {
			detail := fmt.Sprintf("remove it, or add variable %q { } to the module", name)
			if near := nearest(name, r.scope.declaredVariables); near != "" {
				detail = "write " + near
				misspelled[near] = true
			}
			// The argument may be meant for a sensitive variable, so secretAt omits its source line.
			r.secretAt(a.attr.NameRange, detail, "module %q has no variable %q", call.Labels[0], name)
			continue
		}
		// The text of a spec is stored and displayed, so passing a literal to a sensitive variable does not make it
		// secret.
		literalForSensitive := v.sensitive && containsLiteralString(a.value)
		if literalForSensitive || (spec.IsSecretName(name) && isLiteralString(a.value)) {
			r.reportLiteralSecret(a.attr.Range(), name, a.value)
		}
		values[name] = &given{value: a.value, at: a.attr.Expr.Range(), from: "the module block"}
	}
	for _, name := range r.scope.declaredVariables {
		if v := declared[name]; values[name] == nil && v.defaultValue == cty.NilVal && !v.broken {
			// This suppresses the general error for a variable without a value. A misspelled argument has its own
			// error.
			v.broken = true
			if !misspelled[name] {
				r.errorAt(headerOf(call), fmt.Sprintf("write %s = ...; it is declared at %s", name, formatPosition(v.declared)),
					"module %q needs a value for variable %q", call.Labels[0], name)
			}
		}
	}
	return values
}

// containsLiteralString reports whether v, or one of its elements, is a string written literally in the spec.
func containsLiteralString(v cty.Value) bool {
	// These marks identify values from env(), file() and sensitive variables.
	if v.HasMark(external) || v.HasMark(sensitive) {
		return false
	}
	v, _ = v.Unmark()
	if v.IsKnown() && !v.IsNull() && v.CanIterateElements() {
		return slices.ContainsFunc(v.AsValueSlice(), containsLiteralString)
	}
	return isLiteralString(v)
}

// bindScope records that the expressions of a body belong to the current scope. They are evaluated later, together
// with the rest of the cluster.
func (r *reader) bindScope(body *hclsyntax.Body) {
	for _, attr := range body.Attributes {
		r.scopes[attr.Expr] = r.scope
	}
	for _, inner := range body.Blocks {
		r.bindScope(inner.Body)
	}
}

// readOutputs returns the values of output blocks as an object. The values keep their marks.
func (r *reader) readOutputs(blocks []*hclsyntax.Block) cty.Value {
	outputs := map[string]cty.Value{}
	for _, b := range blocks {
		if len(b.Labels) != 1 || !hclsyntax.ValidIdentifier(b.Labels[0]) {
			r.errorAt(headerOf(b), `write output "name" { }`, "an output block must have a name, which is an identifier")
			continue
		}
		name := b.Labels[0]
		if _, twice := outputs[name]; twice {
			r.errorAt(headerOf(b), "remove one of them", "output %q is declared twice", name)
		}
		outputs[name] = cty.DynamicVal
		body := r.open(b, "output."+name, fmt.Sprintf("output %q", name))
		// The description is not used, but close reports every attribute that was not read.
		body.text("description", new(string))
		body.require("value", "value = ...")
		if attr := body.take("value"); attr != nil {
			if v, ok := r.eval(attr.Expr); ok {
				outputs[name] = v
				if spec.IsSecretName(name) && isLiteralString(v) {
					r.reportLiteralSecret(attr.Range(), name, v)
				}
			}
		}
		body.close()
	}
	return cty.ObjectVal(outputs)
}
