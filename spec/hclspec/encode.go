package hclspec

import (
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/hashicorp/hcl/v2/hclwrite"
	"github.com/zclconf/go-cty/cty"

	"github.com/ramhq/ram/spec"
)

// Encode returns the HCL text of a spec, for which Parse returns an equal cluster. Default values are omitted. The
// output is deterministic.
//
// A value that is marked as sensitive, or is a placeholder, is written as a sensitive variable without a default.
func Encode(c *spec.Cluster) []byte {
	f := hclwrite.NewEmptyFile()
	c = declareSensitive(f.Body(), c)
	w := writer{f.Body().AppendNewBlock("cluster", []string{c.Name}).Body()}
	defaults := spec.NewCluster(c.Name)
	// The default of sync_standbys depends on the mode and the nodes, so it is computed on a copy.
	withDefaultSync := *c
	withDefaultSync.SetDefaultSyncStandbys()
	defaults.Replication.SyncStandbys = withDefaultSync.Replication.SyncStandbys
	if c.Protect == nil {
		defaults.Protect = nil // nil means the default, whereas protect = [] would protect nothing
	}
	w.writeMembers(clusterMembers(c), clusterMembers(defaults))
	return hclwrite.Format(f.Bytes())
}

// EncodeObjects returns the role and database blocks of a spec, for the inside of a cluster block.
func EncodeObjects(c *spec.Cluster) []byte {
	f := hclwrite.NewEmptyFile()
	writer{f.Body()}.writeMembers(objectMembers(c), objectMembers(&spec.Cluster{}))
	return hclwrite.Format(f.Bytes())
}

// variablePrefix, followed by the name of a variable, is the value that declareSensitive leaves in the spec.
const variablePrefix = spec.SealedPrefix + "var."

var notIdentifier = regexp.MustCompile(`[^a-z0-9_-]+`)

// declareSensitive writes a variable block for each sensitive value, and returns the spec with references to them.
func declareSensitive(body *hclwrite.Body, c *spec.Cluster) *spec.Cluster {
	declared := map[string]bool{}
	return c.MapValues(func(v spec.Value) spec.Value {
		if !v.Marked && !spec.IsPlaceholder(v.Text) {
			return v
		}
		name := strings.TrimSuffix(notIdentifier.ReplaceAllString(v.Path, "_"), "_")
		for declared[name] { // a.b_c and a_b.c
			name += "_"
		}
		declared[name] = true
		body.AppendNewBlock("variable", []string{name}).Body().SetAttributeValue("sensitive", cty.True)
		body.AppendNewline()
		v.Text = variablePrefix + name
		return v
	})
}

// expression returns the tokens of an element of a list or map: a variable reference if text begins with
// variablePrefix, and otherwise literal.
func expression(text string, literal cty.Value) hclwrite.Tokens {
	if name, ok := strings.CutPrefix(text, variablePrefix); ok {
		return hclwrite.TokensForTraversal(hcl.Traversal{hcl.TraverseRoot{Name: "var"}, hcl.TraverseAttr{Name: name}})
	}
	return hclwrite.TokensForValue(literal)
}

// writer writes the content of one block.
type writer struct{ body *hclwrite.Body }

func (w writer) block(kind string, labels ...string) writer {
	if len(w.body.Attributes())+len(w.body.Blocks()) > 0 {
		w.body.AppendNewline()
	}
	return writer{w.body.AppendNewBlock(kind, labels).Body()}
}

func (w writer) value(name string, v cty.Value) { w.body.SetAttributeValue(name, v) }

// list writes a list, on one line if it is short, otherwise with one element per line.
func (w writer) list(name string, list []string) {
	values := make([]hclwrite.Tokens, len(list))
	length := 0
	for i, text := range list {
		values[i] = expression(text, cty.StringVal(text))
		length += len(text)
	}
	if length < 60 {
		w.body.SetAttributeRaw(name, hclwrite.TokensForTuple(values))
		return
	}
	tokens := hclwrite.Tokens{
		{Type: hclsyntax.TokenOBrack, Bytes: []byte("[")},
		{Type: hclsyntax.TokenNewline, Bytes: []byte("\n")},
	}
	for _, v := range values {
		tokens = append(tokens, v...)
		tokens = append(tokens,
			&hclwrite.Token{Type: hclsyntax.TokenComma, Bytes: []byte(",")},
			&hclwrite.Token{Type: hclsyntax.TokenNewline, Bytes: []byte("\n")})
	}
	tokens = append(tokens, &hclwrite.Token{Type: hclsyntax.TokenCBrack, Bytes: []byte("]")})
	w.body.SetAttributeRaw(name, tokens)
}

// table writes a map, sorted by key. Keys with dots are quoted.
func (w writer) table(name string, table map[string]string) {
	var items []hclwrite.ObjectAttrTokens
	for _, key := range slices.Sorted(maps.Keys(table)) {
		keyTokens := hclwrite.TokensForValue(cty.StringVal(key))
		if hclsyntax.ValidIdentifier(key) {
			keyTokens = hclwrite.TokensForIdentifier(key)
		}
		items = append(items, hclwrite.ObjectAttrTokens{Name: keyTokens, Value: expression(table[key], asWritten(table[key]))})
	}
	w.body.SetAttributeRaw(name, hclwrite.TokensForObject(items))
}

// asWritten returns a map value in its conventional form, in which integers are unquoted.
func asWritten(text string) cty.Value {
	if n, err := strconv.ParseInt(text, 10, 32); err == nil && strconv.FormatInt(n, 10) == text {
		return cty.NumberIntVal(n)
	}
	return cty.StringVal(text)
}
