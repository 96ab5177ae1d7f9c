package hclspec

import (
	"fmt"
	"maps"
	"regexp"
	"slices"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/ext/typeexpr"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/hashicorp/hcl/v2/hclwrite"
	"github.com/zclconf/go-cty/cty"
	"github.com/zclconf/go-cty/cty/convert"

	"github.com/ramhq/ram/spec"
)

// variable is the content of a variable block.
type variable struct {
	name     string
	declared hcl.Range
	kind     cty.Type // cty.DynamicPseudoType if the block has no type

	typed        bool
	optional     *typeexpr.Defaults // of the optional attributes in kind; nil for none
	rules        []rule
	givenAt      hcl.Range // where the value comes from
	defaultValue cty.Value // cty.NilVal if there is no default
	sensitive    bool
	broken       bool // an error was reported, so a missing value is not reported too
}

// readVariables adds the values of all variables to the scope. The function assign returns the values that the caller
// supplies.
func (r *reader) readVariables(blocks []*hclsyntax.Block, assign func(map[string]*variable) map[string]*given) {
	variables := map[string]*variable{}
	var inOrder []*variable
	for _, b := range blocks {
		v := r.readVariable(b)
		if v == nil {
			continue
		}
		if first, twice := variables[v.name]; twice {
			r.errorAt(v.declared, fmt.Sprintf("remove it; the first is at %s", formatPosition(first.declared)),
				"variable %q is declared twice", v.name)
			continue
		}
		variables[v.name] = v
		inOrder = append(inOrder, v)
		r.scope.declaredVariables = append(r.scope.declaredVariables, v.name)
	}
	given := assign(variables)
	for _, v := range inOrder {
		value := r.variableValue(v, given[v.name])
		if v.sensitive {
			r.secret.hide(value)
			value = value.Mark(sensitive)
		} else if spec.IsSecretName(v.name) {
			value = value.Mark(private) // the author may have omitted sensitive deliberately
		}
		r.scope.variables[v.name] = value
	}
	r.scope.changed()
	for _, v := range inOrder {
		if !r.validate(v) {
			r.scope.variables[v.name] = cty.DynamicVal // so that it causes no further errors
			r.scope.changed()
		}
	}
}

// convert returns a value in the type of the variable.
func (v *variable) convert(value cty.Value) (cty.Value, error) {
	if v.optional != nil {
		value = v.optional.Apply(value)
	}
	return convert.Convert(value, v.kind)
}

// publicVariables returns [Result.Variables].
func (r *reader) publicVariables() map[string]string {
	if len(r.scope.variables) == 0 {
		return nil
	}
	texts := make(map[string]string, len(r.scope.variables))
	for name, value := range r.scope.variables {
		texts[name] = spec.Mask
		// A marked value is sensitive, has the name of a secret, or comes from env() or file().
		if value.ContainsMarked() || !value.IsWhollyKnown() {
			continue
		}
		text := string(hclwrite.TokensForValue(value).Bytes())
		// An unmarked value can still contain the text of a sensitive one.
		if r.secret.Redact(text) == text && !secretKey.MatchString(text) {
			texts[name] = text
		}
	}
	return texts
}

// secretKey matches the text of a value that contains a credential under a key or an option, as in ldapbindpasswd=x.
var secretKey = regexp.MustCompile(`(?i)(passw|passphrase|secret|token)\w*"?\s*=`)

// readVariable reads a variable block. It returns nil if the block has no valid name.
func (r *reader) readVariable(b *hclsyntax.Block) *variable {
	if len(b.Labels) != 1 || !hclsyntax.ValidIdentifier(b.Labels[0]) {
		r.errorAt(headerOf(b), `write variable "name" { }`, "a variable block must have a name, which is an identifier")
		return nil
	}
	v := &variable{name: b.Labels[0], declared: headerOf(b), givenAt: headerOf(b), kind: cty.DynamicPseudoType, defaultValue: cty.NilVal}
	body := r.open(b, "variable."+v.name, fmt.Sprintf("variable %q", v.name))
	// The description is not used, but close reports every attribute that was not read.
	body.text("description", new(string))
	body.boolean("sensitive", &v.sensitive)
	if attr := body.take("type"); attr != nil {
		kind, optional, diags := typeexpr.TypeConstraintWithDefaults(attr.Expr)
		if diags.HasErrors() {
			r.addHCL(diags)
			v.broken = true
		} else {
			v.kind = kind
			v.optional = optional
			v.typed = true
		}
	}
	if attr := body.take("default"); attr != nil {
		r.readDefault(v, attr)
	}
	v.rules = readRules(body)
	body.close()
	return v
}

// readDefault evaluates the default of a variable and converts it to the variable's type. After an error, the variable
// is broken and has no default.
func (r *reader) readDefault(v *variable, attr *hclsyntax.Attribute) {
	value, ok := r.eval(attr.Expr)
	if !ok {
		v.broken = true
		return
	}
	if v.sensitive {
		r.secret.hide(value)
	}
	if isLiteralString(value) {
		r.checkLiteralDefault(v, attr, value)
	}
	converted, err := v.convert(value)
	if err != nil {
		r.errorAt(attr.Expr.Range(), "write "+describeType(v.kind), "the default of variable %q has the wrong type", v.name)
		v.broken = true
		return
	}
	v.defaultValue = converted
}

// checkLiteralDefault reports a literal default: as an error if the variable's name suggests a secret, and as a warning
// if the variable is only declared sensitive.
func (r *reader) checkLiteralDefault(v *variable, attr *hclsyntax.Attribute, value cty.Value) {
	if spec.IsSecretName(v.name) {
		r.reportLiteralSecret(attr.Expr.Range(), fmt.Sprintf("the default of variable %q", v.name), value)
		return
	}
	if v.sensitive {
		r.secretAt(attr.Expr.Range(), "remove the default and give the value with --var-file or env()",
			"the sensitive variable %q has a default, which is visible to every reader of the spec", v.name)
		r.diags[len(r.diags)-1].Severity = spec.SeverityWarning
	}
}

// given is a value from --var, a variable file or a module block.
type given struct {
	value cty.Value // unless it is from --var
	text  string    // from --var
	at    hcl.Range // the position of value
	from  string    // the origin of value, for messages
}

// givenValues returns the values from variable files and --var. A later file overrides an earlier one, and --var
// overrides all files.
func (r *reader) givenValues(variables map[string]*variable) map[string]*given {
	values := map[string]*given{}
	for _, source := range r.opts.VarFiles {
		maps.Copy(values, r.readVarFile(source, variables))
	}
	known := slices.Sorted(maps.Keys(variables))
	for _, name := range slices.Sorted(maps.Keys(r.opts.Vars)) {
		if _, ok := variables[name]; !ok && !r.opts.IgnoreUndeclared {
			r.diags = append(r.diags, Diagnostic{
				Severity: spec.SeverityError,
				Summary:  fmt.Sprintf("--var gives a value to %q, which the spec does not declare", name),
				Detail:   undeclared(name, known),
			})
			continue
		}
		values[name] = &given{text: r.opts.Vars[name]}
	}
	return values
}

func undeclared(name string, known []string) string {
	if near := nearest(name, known); near != "" {
		return "write " + near
	}
	return fmt.Sprintf("add variable %q { } to the spec, or leave the value out", name)
}

// readVarFile reads a variable file. Diagnostics never show its lines, because they may contain secrets.
func (r *reader) readVarFile(source Source, variables map[string]*variable) map[string]*given {
	// The file is not added to r.files, from which diagnostics take their source lines.
	f := newFile(source)
	if diags := f.parse(); diags.HasErrors() {
		r.addHCL(diags)
		return nil
	}
	for _, b := range f.body.Blocks {
		r.errorAt(headerOf(b), "write name = value", "a variable file has no blocks")
	}
	known := slices.Sorted(maps.Keys(variables))
	values := map[string]*given{}
	for name, attr := range f.body.Attributes {
		if _, ok := variables[name]; !ok {
			r.errorAt(attr.NameRange, undeclared(name, known), "the spec does not declare variable %q", name)
			continue
		}
		if references := attr.Expr.Variables(); len(references) > 0 {
			r.errorAt(references[0].SourceRange(), "write strings in quotes", "a value in a variable file cannot refer to anything")
			variables[name].broken = true
			continue
		}
		value, diags := attr.Expr.Value(nil)
		if diags.HasErrors() {
			r.addHCL(diags)
			variables[name].broken = true
			continue
		}
		values[name] = &given{value: value, at: attr.Expr.Range(), from: "the variable file"}
	}
	return values
}

// variableValue returns the value that was given, or the default. If there is no valid value, the result is unknown, so
// that expressions which use it cause no further errors.
func (r *reader) variableValue(v *variable, given *given) cty.Value {
	value := v.defaultValue
	if given != nil {
		value = r.convertGiven(v, given)
	}
	if value == cty.NilVal && !v.broken {
		r.errorAt(v.declared, fmt.Sprintf("give --var %s=..., or write a default", v.name), "variable %q has no value", v.name)
	}
	if value == cty.NilVal {
		return cty.DynamicVal
	}
	return value
}

// convertGiven returns a given value in the type of its variable. If that is impossible, it reports an error, marks the
// variable as broken, and returns cty.NilVal.
func (r *reader) convertGiven(v *variable, given *given) cty.Value {
	value := given.value
	at := given.at
	source := given.from
	if value == cty.NilVal { // it is still text, and has no position in a file
		at = v.declared
		source = "--var"
		if v.sensitive {
			r.secret.Add(given.text)
		}
		var ok bool
		if value, ok = r.parseGiven(v, given.text); !ok {
			v.broken = true
			return cty.NilVal
		}
	}
	if v.sensitive {
		r.secret.hide(value)
	}
	v.givenAt = at
	converted, err := v.convert(value)
	if err != nil {
		r.errorAt(at, "give "+describeType(v.kind), "%s gives variable %q a value of the wrong type", source, v.name)
		v.broken = true
		return cty.NilVal
	}
	return converted
}

// parseGiven parses a value from --var. For a string or untyped variable the text is used verbatim. Otherwise it must
// be an expression without references.
func (r *reader) parseGiven(v *variable, text string) (cty.Value, bool) {
	if !v.typed || v.kind == cty.String {
		return cty.StringVal(text), true
	}
	f := newFile(Source{Name: "--var " + v.name, Text: []byte(text)})
	if !f.checkBounds().HasErrors() {
		if expr, diags := hclsyntax.ParseExpression(f.Text, f.Name, hcl.InitialPos); !diags.HasErrors() {
			if value, diags := expr.Value(nil); !diags.HasErrors() {
				return value, true
			}
		}
	}
	r.errorAt(v.declared, "give "+describeType(v.kind), "--var gives variable %q a value that cannot be read", v.name)
	return cty.NilVal, false
}

func describeType(kind cty.Type) string {
	switch {
	case kind == cty.String:
		return `a string in quotes`
	case kind == cty.Number:
		return "a number"
	case kind == cty.Bool:
		return "true or false"
	}
	return "a value of type " + typeexpr.TypeString(kind)
}

func formatPosition(at hcl.Range) string {
	return fmt.Sprintf("%s:%d:%d", at.Filename, at.Start.Line, at.Start.Column)
}
