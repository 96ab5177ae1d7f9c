package hclspec_test

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/hcl/v2"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
)

const referencePath = "../../examples/guides/reference/spec.md"

// The reference is generated from the comments of package spec, the defaults, the reader and the golden case that uses
// every attribute. Regenerate it with -update.
func TestReferenceIsUpToDate(t *testing.T) {
	want := newReference(t).text()
	if *update {
		if err := os.MkdirAll(filepath.Dir(referencePath), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(referencePath, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(referencePath)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, string(got)); diff != "" {
		t.Errorf("%s is out of date: run go test ./spec/hclspec -update (-want +got):\n%s", referencePath, diff)
	}
}

type reference struct {
	frame    string // the text around the blocks, which replace the line BLOCKS
	comments map[string]string
	fields   []field
	blocks   []hclspec.BlockGrammar
	example  []byte
	places   map[string][]hcl.Range // of the blocks in example
	defaults reflect.Value
}

func newReference(t *testing.T) reference {
	frame, err := os.ReadFile("testdata/reference.md")
	if err != nil {
		t.Fatal(err)
	}
	r := reference{
		frame: string(frame), comments: specComments(t), fields: specFields(), blocks: hclspec.ClusterGrammar(),
		example: wholeLanguage(t), defaults: reflect.ValueOf(defaultCluster()).Elem(),
	}
	_, r.places = writtenIn(t, r.example)
	return r
}

func (r reference) text() string {
	var text strings.Builder
	head, tail, _ := strings.Cut(r.frame, "BLOCKS\n")
	text.WriteString(head)
	for _, b := range r.blocks[1:] {
		r.section(&text, b)
	}
	text.WriteString("## Attributes of the cluster block itself\n\n")
	r.table(&text, r.blocks[0])
	text.WriteString(tail)
	return text.String()
}

func (r reference) section(text *strings.Builder, b hclspec.BlockGrammar) {
	outer, kind, nested := cutLast(b.Path)
	about, _ := describe(r.comments[r.owner(b.Path).Name()], r.owner(b.Path), "")
	if nested {
		fmt.Fprintf(text, "### %s, in %s\n\n%s\n\n", kind, strings.ReplaceAll(outer, ".", ", in "), about)
	} else {
		fmt.Fprintf(text, "## %s\n\n%s\n\n```hcl\n", b.Path, about)
		for i, at := range r.places[b.Path] {
			example := strings.ReplaceAll(string(at.SliceBytes(r.example)), "\n  ", "\n") + "\n"
			switch {
			case i == 0:
			case strings.HasPrefix(example, kind+" {"): // a block without a label can occur only once
				text.WriteString("```\n\nor\n\n```hcl\n")
			default:
				text.WriteString("\n")
			}
			text.WriteString(example)
		}
		text.WriteString("```\n\n")
	}
	r.table(text, b)
}

func cutLast(path string) (outer, name string, nested bool) {
	i := strings.LastIndex(path, ".")
	return path[:max(i, 0)], path[i+1:], i >= 0
}

// owner returns the struct type of a block.
func (r reference) owner(path string) reflect.Type {
	if path == "" {
		return r.defaults.Type()
	}
	return valueAt(r.defaults, path).Type()
}

func (r reference) table(text *strings.Builder, b hclspec.BlockGrammar) {
	if len(b.Attributes) == 0 {
		return
	}
	text.WriteString("| attribute | value | default | meaning |\n|---|---|---|---|\n")
	for _, name := range b.Attributes {
		i := slices.IndexFunc(r.fields, func(f field) bool { return f.path() == join(b.Path, name) })
		f := r.fields[i]
		about, notes := describe(r.comments[f.owner.Name()+"."+f.Name], f.owner, f.Name)
		value, byDefault := typeName(f.Type), defaultText(valueAt(r.defaults, f.path()))
		if allowed := notes["Allowed"]; allowed != "" {
			value += ": " + allowed
		}
		if notes["Default"] != "" {
			byDefault = notes["Default"]
		}
		if slices.Contains(b.Required, name) {
			byDefault = "**required**"
		}
		fmt.Fprintf(text, "| `%s` | %s | %s | %s |\n", name, value, byDefault, about)
	}
	text.WriteString("\n")
}

// describe turns the comment of a type, or of its field name, into prose for operators: the first
// paragraph without the Go name that it begins with, and the notes "Allowed: ..." and "Default: ...".
func describe(comment string, owner reflect.Type, name string) (about string, notes map[string]string) {
	paragraphs := strings.Split(strings.TrimSpace(comment), "\n\n")
	notes = map[string]string{}
	for i, p := range paragraphs {
		p = attributeNames(strings.ReplaceAll(p, "\n", " "), owner, name)
		p = quoted.ReplaceAllString(p, "`$0`")
		if i == 0 {
			about = goName.ReplaceAllString(p, "")
			about = strings.ToUpper(about[:1]) + about[1:]
			continue
		}
		if kind, note, ok := strings.Cut(p, ": "); ok && (kind == "Allowed" || kind == "Default") {
			notes[kind] = note
		}
	}
	return about, notes
}

var (
	goName = regexp.MustCompile(`^\w+ ((is|are) )?`)
	quoted = regexp.MustCompile(`"[^"]*"`)
	word   = regexp.MustCompile(`\b[A-Z]\w+\b`)
)

// attributeNames replaces the Go names of the other fields by the names of their attributes.
func attributeNames(text string, owner reflect.Type, except string) string {
	return word.ReplaceAllStringFunc(text, func(goName string) string {
		f, found := owner.FieldByName(goName)
		if !found || goName == except || except == "" {
			return goName
		}
		attribute, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		return "`" + attribute + "`"
	})
}

func typeName(t reflect.Type) string {
	switch {
	case t.Kind() == reflect.Pointer:
		return typeName(t.Elem())
	case t == reflect.TypeFor[spec.Duration]():
		return "time"
	case t == reflect.TypeFor[pg.Bytes]():
		return "size"
	}
	return map[reflect.Kind]string{
		reflect.Bool: "`true` or `false`", reflect.Int: "number", reflect.String: "string",
		reflect.Slice: "list of strings", reflect.Map: "map",
	}[t.Kind()]
}

func defaultText(v reflect.Value) string {
	switch byDefault := v.Interface().(type) {
	case fmt.Stringer:
		return fmt.Sprintf("`%q`", byDefault)
	case []string:
		if len(byDefault) > 0 {
			return "`[\"" + strings.Join(byDefault, `", "`) + "\"]`"
		}
	case map[string]string:
	default:
		if v.Kind() != reflect.String {
			return fmt.Sprintf("`%v`", byDefault)
		}
		if v.Len() > 0 {
			return fmt.Sprintf("`%q`", byDefault)
		}
	}
	return "none"
}
