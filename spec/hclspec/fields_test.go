package hclspec_test

import (
	"encoding"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"

	"github.com/ramhq/ram/spec"
)

// field is a field of package spec that is an attribute of the language.
type field struct {
	block     string // path of its block, as in BlockGrammar
	attribute string
	owner     reflect.Type // the struct that has the field
	reflect.StructField
}

// path returns the attribute's path in the language, such as "node.ports.postgres".
func (f field) path() string { return join(f.block, f.attribute) }

func join(block, name string) string { return strings.TrimPrefix(block+"."+name, ".") }

// fieldsOf returns the fields of a struct and of the structs inside it. A struct is a block, and a
// list of structs is a repeated block with the name of its element type and a label, which is the field Name.
func fieldsOf(owner reflect.Type, block string, labelled bool) []field {
	var all []field
	for i := range owner.NumField() {
		f := owner.Field(i)
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		inner := f.Type
		if inner.Kind() == reflect.Pointer {
			inner = inner.Elem()
		}
		switch {
		case f.Name == "Name" && labelled, f.Tag.Get("spec") == "derived", isRemoved(f):
		case inner.Kind() == reflect.Struct && !isText(inner):
			all = append(all, fieldsOf(inner, join(block, name), false)...)
		case inner.Kind() == reflect.Slice && inner.Elem().Kind() == reflect.Struct:
			inner = inner.Elem()
			all = append(all, fieldsOf(inner, join(block, blockName(inner)), true)...)
		default:
			all = append(all, field{block, name, owner, f})
		}
	}
	return all
}

// blockName returns the name of a type in snake case.
func blockName(t reflect.Type) string {
	return strings.ToLower(regexp.MustCompile(`([a-z])([A-Z])`).ReplaceAllString(t.Name(), "${1}_$2"))
}

// isRemoved reports whether a field remains only for the specs that an earlier release has stored.
func isRemoved(f reflect.StructField) bool { return f.Tag.Get("spec") == "removed" }

func isText(t reflect.Type) bool { return t.Implements(reflect.TypeFor[encoding.TextMarshaler]()) }

func specFields() []field { return fieldsOf(reflect.TypeFor[spec.Cluster](), "", true) }

// defaultCluster returns a cluster with one block of every kind, with all defaults.
func defaultCluster() *spec.Cluster {
	c := spec.NewCluster("demo")
	c.Nodes = []spec.Node{spec.NewNode("a", 1)}
	c.Repositories = []spec.Repository{spec.NewRepository("main")}
	c.Backups = []spec.Backup{spec.NewBackup("nightly")}
	restore := spec.NewRestore()
	existing := spec.NewExisting()
	c.Bootstrap = &spec.Bootstrap{Restore: &restore, Existing: &existing}
	api := spec.NewAPI()
	c.API = &api
	pooler := spec.NewPooler()
	c.Pooler = &pooler
	c.Notify = []spec.Notify{spec.NewNotify("oncall")}
	c.MaintenanceWindows = []spec.MaintenanceWindow{spec.NewMaintenanceWindow("nightly")}
	c.Source = new(spec.NewSource())
	addMissingBlocks(reflect.ValueOf(c).Elem())
	return c
}

// addMissingBlocks gives a value to every pointer to a struct and an element to every list of structs.
func addMissingBlocks(v reflect.Value) {
	switch {
	case v.Kind() == reflect.Pointer:
		if v.IsNil() {
			v.Set(reflect.New(v.Type().Elem()))
		}
		addMissingBlocks(v.Elem())
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Struct:
		if v.Len() == 0 {
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		}
		addMissingBlocks(v.Index(0))
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			if !isRemoved(v.Type().Field(i)) {
				addMissingBlocks(v.Field(i))
			}
		}
	}
}

// valueAt finds a field in a cluster that has one block of every kind.
func valueAt(v reflect.Value, path string) reflect.Value {
	name, rest, more := strings.Cut(path, ".")
	for i := range v.NumField() {
		tag, _, _ := strings.Cut(v.Type().Field(i).Tag.Get("json"), ",")
		inner := v.Field(i)
		if inner.Kind() == reflect.Pointer {
			inner = inner.Elem()
		}
		if inner.Kind() == reflect.Slice && inner.Type().Elem().Kind() == reflect.Struct {
			inner = inner.Index(0)
			tag = blockName(inner.Type())
		}
		if tag != name {
			continue
		}
		if more {
			return valueAt(inner, rest)
		}
		return inner
	}
	panic("package spec has no field " + path)
}

// writtenIn returns the paths of all attributes inside the cluster blocks of a text, and the source ranges of the inner
// blocks, by path.
func writtenIn(t *testing.T, text []byte) (attributes map[string]bool, blocks map[string][]hcl.Range) {
	t.Helper()
	file, diags := hclsyntax.ParseConfig(text, "cluster.hcl", hcl.InitialPos)
	if diags.HasErrors() {
		t.Fatalf("%v\n%s", diags, text)
	}
	attributes, blocks = map[string]bool{}, map[string][]hcl.Range{}
	var visit func(body *hclsyntax.Body, path string)
	visit = func(body *hclsyntax.Body, path string) {
		for name := range body.Attributes {
			attributes[join(path, name)] = true
		}
		for _, b := range body.Blocks {
			blocks[join(path, b.Type)] = append(blocks[join(path, b.Type)], b.Range())
			visit(b.Body, join(path, b.Type))
		}
	}
	for _, b := range file.Body.(*hclsyntax.Body).Blocks {
		visit(b.Body, "")
	}
	return attributes, blocks
}

// specComments returns the comments of the types of package spec, by name, and of their fields, such
// as "Failover.Lease".
func specComments(t *testing.T) map[string]string {
	t.Helper()
	paths, err := filepath.Glob("../*.go")
	if err != nil || len(paths) == 0 {
		t.Fatal("package spec has no files", err)
	}
	comments := map[string]string{}
	for _, path := range paths {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		for _, declaration := range file.Decls {
			general, ok := declaration.(*ast.GenDecl)
			if !ok || general.Tok != token.TYPE {
				continue
			}
			for _, one := range general.Specs {
				addComments(comments, general.Doc, one.(*ast.TypeSpec))
			}
		}
	}
	return comments
}

func addComments(comments map[string]string, doc *ast.CommentGroup, declared *ast.TypeSpec) {
	comments[declared.Name.Name] = doc.Text()
	body, ok := declared.Type.(*ast.StructType)
	if !ok {
		return
	}
	for _, f := range body.Fields.List {
		for _, name := range f.Names {
			comments[declared.Name.Name+"."+name.Name] = f.Doc.Text()
		}
	}
}
