package hclspec_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/spec/hclspec"
)

const sensitiveSpec = `
variable "key" {
  sensitive = true
  default   = "MARKER"
}
variable "map" {
  type      = map(string)
  sensitive = true
  default   = { "myext.node" = "MARKER" }
}
variable "open" {
  sensitive = false
  default   = "8MB"
}
cluster "demo" {
  postgres {
    version = 15
    parameters = {
      work_mem       = var.open
      "myext.Format" = format("x-%s", lower(var.key))
      "myext.try"    = try(var.key, "")
      "myext.json"   = jsonencode({ k = var.key })
    }
    hba   = concat(["local all all peer"], [for user in [var.key] : "host all ${user} all reject"])
    ident = ["map ${var.key} postgres"]
  }
  node "a" {
    host       = "10.0.0.1"
    parameters = var.map
  }
}
`

func TestValuesFromSensitiveVariablesAreMarked(t *testing.T) {
	c, diagnostics := hclspec.Parse([]hclspec.Source{{Name: "cluster.hcl", Text: []byte(sensitiveSpec)}}, hclspec.Options{})
	if diagnostics.HasErrors() {
		t.Fatal(diagnostics.Error())
	}
	want := []string{
		"node.a.parameters.myext.node", "postgres.hba[1]", "postgres.ident[0]",
		"postgres.parameters.myext.format", "postgres.parameters.myext.json", "postgres.parameters.myext.try",
	}
	if diff := cmp.Diff(want, c.Sensitive); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}

	text := hclspec.Encode(c)
	if strings.Contains(strings.ToUpper(string(text)), "MARKER") {
		t.Errorf("Encode wrote a sensitive value:\n%s", text)
	}
	vars := map[string]string{}
	for _, v := range c.Values() {
		if v.Marked {
			vars[strings.NewReplacer(".", "_", "[", "_", "]", "").Replace(v.Path)] = v.Text
		}
	}
	again, diagnostics := hclspec.Parse([]hclspec.Source{{Name: "encoded.hcl", Text: text}}, hclspec.Options{Vars: vars})
	if diff := cmp.Diff(c, again); diff != "" {
		t.Errorf("%s\n%s\n(-want +got):\n%s", diagnostics.Error(), text, diff)
	}
}

func TestTheStoredSourceHasNoSensitiveDefault(t *testing.T) {
	text := hclspec.WithoutSensitiveDefaults([]byte(sensitiveSpec))
	if strings.Contains(string(text), "MARKER") || !strings.Contains(string(text), `"8MB"`) {
		t.Errorf("want only the default that is not sensitive, got:\n%s", text)
	}
	options := hclspec.Options{Vars: map[string]string{"key": "x", "map": "{}"}}
	if _, diagnostics := hclspec.Parse([]hclspec.Source{{Name: "cluster.hcl", Text: text}}, options); diagnostics.HasErrors() {
		t.Error(diagnostics.Error())
	}
}

func TestASourceThatCannotBeSearchedForDefaultsIsDropped(t *testing.T) {
	if text := hclspec.WithoutSensitiveDefaults([]byte("{" + sensitiveSpec)); text != nil {
		t.Errorf("want nil, got:\n%s", text)
	}
}
