package hclspec_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
)

// After a field is added to package spec, the failures of this test list the remaining steps.
func TestEveryFieldIsAnAttribute(t *testing.T) {
	read := map[string]bool{}
	for _, b := range hclspec.ClusterGrammar() {
		for _, name := range b.Attributes {
			read[join(b.Path, name)] = true
		}
	}
	written, _ := writtenIn(t, hclspec.Encode(changedCluster()))
	shown := map[string]bool{}
	for _, example := range validExamples(t) {
		inExample, _ := writtenIn(t, example.sources[0].Text)
		maps.Copy(shown, inExample)
	}
	generated := generatedAttributes(t)
	comments := specComments(t)
	for _, f := range specFields() {
		path := f.path()
		missing := func(ok bool, what string) {
			if !ok {
				t.Errorf("%s (spec.%s.%s) %s", path, f.owner.Name(), f.Name, what)
			}
		}
		missing(f.attribute != "", "has no JSON name, which is also its name in the spec language")
		missing(read[path], "is not in the grammar: add it to language.go")
		missing(written[path], "is not written by Encode")
		missing(generated[path], "never differs from its default in the round trip: add it to roundtrip_test.go")
		missing(shown[path], "has no example: add it to testscripts/spec/valid-whole-language.txtar, or to a "+
			"new valid-NAME.txtar beside it")
		missing(comments[f.owner.Name()+"."+f.Name] != "", "has no comment, which is its text in the reference")
		delete(read, path)
	}
	for path := range read {
		t.Errorf("language.go reads %s, but package spec has no field with that JSON name", path)
	}
}

// validExamples returns the golden cases that have no diagnostics.
func validExamples(t *testing.T) (examples []golden) {
	t.Helper()
	for _, path := range goldenPaths(t) {
		if strings.HasPrefix(filepath.Base(path), "valid-") {
			examples = append(examples, readGolden(t, path))
		}
	}
	return examples
}

func TestValidExamplesSurviveWritingAndReading(t *testing.T) {
	for _, example := range validExamples(t) {
		want, diagnostics := hclspec.Parse(example.sources, example.opts)
		if diagnostics.HasErrors() {
			t.Fatal(diagnostics.Error())
		}
		if len(want.Sensitive) > 0 {
			continue // Encode omits such values
		}
		text := hclspec.Encode(want)
		got, diagnostics := hclspec.Parse([]hclspec.Source{{Name: "encoded.hcl", Text: text}}, hclspec.Options{})
		if diagnostics.HasErrors() {
			t.Fatalf("%s\n%s", diagnostics.Error(), text)
		}
		if want.Digest() != got.Digest() {
			t.Errorf("(-want +got):\n%s\n%s", cmp.Diff(want, got), text)
		}
	}
}

func TestEveryChangedFieldSurvivesWritingAndReading(t *testing.T) {
	want := changedCluster()
	text := hclspec.Encode(want)
	got, diagnostics := hclspec.ReadWithoutValidation(hclspec.Source{Name: "cluster.hcl", Text: text})
	if diagnostics.HasErrors() {
		t.Fatalf("%s\n%s", diagnostics.Error(), text)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s\n%s", diff, text)
	}
}

// changedCluster returns a cluster with one block of every kind, in which no attribute has its default.
func changedCluster() *spec.Cluster {
	c := defaultCluster()
	for _, f := range specFields() {
		change(valueAt(reflect.ValueOf(c).Elem(), f.path()))
	}
	return c
}

func change(v reflect.Value) {
	switch v.Kind() {
	case reflect.Bool:
		v.SetBool(!v.Bool())
	case reflect.String:
		v.SetString(v.String() + "x")
	case reflect.Slice:
		v.Set(reflect.Append(v, reflect.ValueOf("x")))
	case reflect.Map:
		v.Set(reflect.ValueOf(map[string]string{"x": "y"}))
	default:
		v.SetInt(v.Int() + 1)
	}
}

// generatedAttributes returns the attributes that are set in the random clusters of the round-trip test.
func generatedAttributes(t *testing.T) map[string]bool {
	t.Helper()
	all := map[string]bool{}
	for seed := range uint64(100) {
		written, _ := writtenIn(t, hclspec.Encode(generator{rand.New(rand.NewPCG(seed, 1))}.cluster()))
		for path := range written {
			all[path] = true
		}
	}
	return all
}

// wholeLanguage returns the text of the golden case that uses every attribute. It appends a second cluster with an
// existing block, because one cluster cannot have both that and a restore block.
func wholeLanguage(t *testing.T) []byte {
	t.Helper()
	text := func(name string) []byte {
		g := readGolden(t, goldenDir+"/"+name)
		i := slices.IndexFunc(g.sources, func(s hclspec.Source) bool { return s.Name == "cluster.hcl" })
		return g.sources[i].Text
	}
	existing := text("valid-existing.txtar")
	_, places := writtenIn(t, existing)
	return fmt.Appendf(text("valid-whole-language.txtar"), "cluster \"existing\" {\n  %s\n}\n", places["bootstrap"][0].SliceBytes(existing))
}
