package hclspec

import (
	"maps"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/zclconf/go-cty/cty"

	"github.com/ramhq/ram/spec"
)

// noteSensitive records whether a part of the spec comes from a sensitive variable and must not be shown. A sensitive
// element does not make its whole list or map sensitive.
func (r *reader) noteSensitive(path string, v cty.Value) {
	if bare, _ := v.Unmark(); v.HasMark(sensitive) && !bare.IsNull() && !isEmpty(bare) {
		r.sourceMap.sensitive[path] = true
		r.secret.hide(v)
	}
}

func isEmpty(v cty.Value) bool { return v.IsKnown() && v.CanIterateElements() && v.LengthInt() == 0 }

// markSensitive returns the spec with a mark on each spec.Value that comes from a sensitive variable. A sensitive
// variable in any other attribute is reported as an error, because status, events or metrics would show its value.
func (r *reader) markSensitive(c *spec.Cluster) *spec.Cluster {
	// unmarked has the sensitive paths, in lower case as spec.Value has them. Those that belong to a spec.Value are then
	// removed, and the others are errors.
	unmarked := map[string]bool{}
	for path := range r.sourceMap.sensitive {
		unmarked[strings.ToLower(path)] = true
	}
	c = c.MapValues(func(v spec.Value) spec.Value {
		v.Marked = unmarked[v.Path]
		return v
	})
	for _, v := range c.Values() {
		for path, ok := v.Path, true; ok; path, ok = outer(path) { // a whole list or map can be sensitive too
			delete(unmarked, path)
		}
	}
	for _, path := range slices.Sorted(maps.Keys(r.sourceMap.sensitive)) {
		if !unmarked[strings.ToLower(path)] || within(r.sourceMap.failed, path) {
			continue
		}
		r.sourceMap.failed[path] = true
		at, _ := r.sourceMap.find(path)
		r.errorAt(at, "use a variable that is not sensitive; only parameters, hba and ident can hold secrets",
			"%s cannot be sensitive, because ram reports its value", path)
	}
	return c
}

// rejectLiteralSecret reports a probable secret that is written literally in the spec.
func (b *block) rejectLiteralSecret(path string, at hcl.Range, name string, v cty.Value) {
	if !spec.IsSecretName(name) || v.HasMarkDeep(external) || v.HasMarkDeep(sensitive) {
		return
	}
	b.r.sourceMap.failed[path] = true
	b.r.reportLiteralSecret(at, name, v)
}

// rejectPublicSecret is like rejectLiteralSecret for a value that ramd shows to unauthenticated clients. It also
// rejects possible secrets from files and variables.
func (b *block) rejectPublicSecret(path string, at hcl.Range, name string, v cty.Value) {
	if !v.HasMarkDeep(private) && !v.HasMarkDeep(sensitive) {
		b.rejectLiteralSecret(path, at, name, v)
		return
	}
	b.r.secret.hide(v)
	b.r.sourceMap.failed[path] = true
	b.r.secretAt(at, "write the value itself, since /health shows tags to unauthenticated clients",
		"%s may be a secret: it comes from a file, or from a variable that is sensitive or has the name of a secret",
		name)
}

// rejectReadableSecret rejects a possible secret in a URL or command, because viewers can read the spec. Unlike a
// secret in a parameter, such a secret can be kept in a file on the hosts instead.
func (b *block) rejectReadableSecret(path string, at hcl.Range, name, hint string, v cty.Value) {
	if !v.HasMarkDeep(private) && !v.HasMarkDeep(sensitive) {
		return
	}
	b.r.secret.hide(v)
	b.r.sourceMap.failed[path] = true
	b.r.secretAt(at, hint,
		"%s may be a secret, and viewers can read the spec: it comes from a file, or from a variable that is "+
			"sensitive or has the name of a secret", name)
}

func (b *block) rejectSecretArgument(path string, at hcl.Range, _ string, v cty.Value) {
	b.rejectReadableSecret(path, at, "this argument", "have the command read its secrets itself", v)
}

// rejectSecretURL returns a check that calls rejectReadableSecret for a URL that is not empty.
func rejectSecretURL(hint string) func(b *block, name string) {
	return func(b *block, name string) {
		expr := b.attrs[name].Expr
		v, _ := b.r.eval(expr)
		if bare, _ := v.Unmark(); textOf(bare) != "" {
			b.rejectReadableSecret(b.at(name), expr.Range(), name, hint, v)
		}
	}
}

func (r *reader) reportLiteralSecret(at hcl.Range, name string, v cty.Value) {
	r.secret.hide(v)
	r.secretAt(at, `use env("NAME"), file("path") or a variable with sensitive = true`,
		"%s looks like a secret, and a spec must not contain secrets", name)
}

// rejectHBASecret is like rejectLiteralSecret for the options in a line of pg_hba.conf.
func (b *block) rejectHBASecret(path string, at hcl.Range, line string, v cty.Value) {
	words := strings.Fields(line)
	hasSecret := slices.ContainsFunc(words, func(word string) bool {
		option, _, isOption := strings.Cut(word, "=")
		return isOption && slices.Contains([]string{"ldapbindpasswd", "radiussecrets", "radiussecret"}, option)
	})
	if !hasSecret || v.HasMarkDeep(external) || v.HasMarkDeep(sensitive) {
		return
	}
	b.r.secret.Add(line)
	b.r.sourceMap.failed[path] = true
	b.r.secretAt(at, `read it from the environment: "... ldapbindpasswd=${env("NAME")}"`,
		"this line contains a secret, and a spec must not contain secrets")
}
