package hclspec_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/spec/hclspec"
)

func TestAnIndexRefersToALaterLocalValue(t *testing.T) {
	c := parseSources(t, hclspec.Source{Name: "x.hcl", Text: []byte(`
locals {
  a = local["b"]
  b = "10.0.0.1"
}
cluster "shop" {
  postgres { version = 15 }
  node "a" { host = local.a }
}
`)})
	if got := c.Nodes[0].Host; got != "10.0.0.1" {
		t.Errorf("the host is %q", got)
	}
}

func TestComputedNamesDoNotDependOnTheOrder(t *testing.T) {
	const cluster = `
variable "name" { default = "b" }
cluster "shop" {
  postgres { version = 15 }
  node "a" { host = local.a }
}
`
	const echo = "variable \"in\" {}\noutput \"out\" { value = var.in }\n"
	opts := hclspec.Options{ReadModule: func(string) ([]hclspec.Source, error) {
		return []hclspec.Source{{Name: "echo/m.hcl", Text: []byte(echo)}}, nil
	}}
	module := func(name, in string) string {
		return "module \"" + name + "\" {\nsource = \"./echo\"\nin = " + in + "\n}"
	}
	const b = `b = "right"`
	for name, rule := range map[string]struct {
		declarations []string
		problem      string
	}{
		"an index":  {declarations: []string{`a = local[var.name]`, b}},
		"a lookup":  {declarations: []string{`a = lookup(local, var.name, "wrong")`, b}},
		"a default": {declarations: []string{`a = lookup(local, "none", "right")`, `b = local.a`}},
		"try":       {declarations: []string{`a = try(local[var.name], "wrong")`, b}},
		"keys":      {declarations: []string{`a = contains(keys(local), "b") ? "right" : "wrong"`, b}},
		"merge":     {declarations: []string{`a = merge({ b = "wrong" }, local).b`, b}},
		"a loop":    {declarations: []string{`a = join("", [for k, v in local : v if k == "b"])`, b}},
		"a chain":   {declarations: []string{`a = lookup(local, "c", "")`, `c = local.d`, `d = local[var.name]`, b}},
		"a conversion": {declarations: []string{
			`a = try(tolist([local[var.name], ["x"]])[0][0], "wrong")`, `b = lookup(local, "c", [])`, `c = ["right"]`,
		}},
		"a conversion in a loop": {declarations: []string{
			`a = [for k in ["b"] : true ? [local[k], { h = "x" }] : []][0][0].h`,
			`b = { h = lookup(local, "c", "") }`, `c = "right"`,
		}},
		"a loop that needs a loop": {declarations: []string{
			`a = try(tolist(concat([for k in ["b"] : local[k]], [["x"]]))[0][0], "wrong")`,
			`b = [for k in ["c"] : local[k]]`, `c = "right"`,
		}},
		"a loop with lookups": {declarations: []string{
			`a = try([for k in ["b"] : true ? [lookup(local, k, {}), { h = "x" }] : []][0][0].h, "wrong")`,
			`b = { for k in ["c"] : "h" => lookup(local, k, "") }`, `c = "right"`,
		}},
		"a name from a computed name": {declarations: []string{
			`a = try(tolist([local[local[var.name]], ["x"]])[0][0], "wrong")`, `b = [for k in ["d"] : local[k]][0]`,
			`c = [for k in ["e"] : local[k]]`, `d = "c"`, `e = "right"`,
		}},
		"a key that is converted": {declarations: []string{`a = try(local[var.name == "b"], "wrong")`, `true = "right"`}},
		"a loop's variable that hides module": {declarations: []string{
			`a = [for module in [{ b = "x" }] : [module[var.name], lookup(local, "b", "")]][0][1]`, b,
		}},
		"loops over all names": {declarations: []string{
			`a = try(tolist(concat([for k in keys(local) : local[k] if k == "b"], [["x"]]))[0][0], "wrong")`,
			`b = [for k in keys(local) : (local)[k] if k == "c"]`, `c = "right"`,
		}},
		"loops that name themselves": {declarations: []string{
			`a = try(tolist([for k in ["b", "a"] : k == "a" ? ["x"] : local[k]])[0][0], "wrong")`,
			`b = [for k in ["c", "b"] : k == "b" ? "x" : local[k]]`, `c = "right"`,
		}},
		"a conversion of all values": {declarations: []string{
			`a = tolist([merge(local).b, ["x"]])[0][0]`, `b = [merge(local).c]`, `c = "right"`,
		}},
		"a hidden conversion of all values": {declarations: []string{
			`a = try(tolist([merge(local).d, ["x"]])[0][0], "wrong")`, `b = try([merge(local).c], [])`, `c = "right"`, `d = local.b`,
		}},
		"defaults for all values": {declarations: []string{
			`a = try(merge(local).none, merge(local).b)`, `b = try(merge(local).none, "right")`,
		}},
		"an unused cycle": {declarations: []string{`a = true ? "right" : local[var.name]`, `b = local.a`}},
		"modules": {declarations: []string{
			`a = module.m.out`, module("m", `module[var.name].out`), module("b", `lookup(local, "b", "wrong")`), b,
		}},
		"a cycle":        {[]string{`a = lookup(local, var.name, "wrong")`, `b = local.a`}, "refers to itself"},
		"a missing name": {[]string{`a = local[var.name]`}, "index"},
		"another error":  {[]string{`a = local[var.name]`, `b = var.none`}, "there is no variable"},
	} {
		t.Run(name, func(t *testing.T) {
			for range 2 {
				slices.Reverse(rule.declarations)
				text := cluster
				for _, d := range rule.declarations {
					if !strings.HasPrefix(d, "module") {
						d = "locals { " + d + " }"
					}
					text += d + "\n"
				}
				c, diags := hclspec.Parse([]hclspec.Source{{Name: "x.hcl", Text: []byte(text)}}, opts)
				switch {
				case rule.problem != "":
					if diags.Errors() != 1 || !strings.Contains(diags.Error(), rule.problem) {
						t.Errorf("%q: got %v, want only %q", rule.declarations, diags, rule.problem)
					}
				case c == nil:
					t.Errorf("%q: %v", rule.declarations, diags)
				case c.Nodes[0].Host != "right":
					t.Errorf("%q: the host is %q", rule.declarations, c.Nodes[0].Host)
				}
			}
		})
	}
}

// Both values fail at first, so only their order decides which is computed first.
func TestADefaultThatAnUnknownValueHasCausedIsAnError(t *testing.T) {
	_, diags := hclspec.Parse([]hclspec.Source{{Name: "x.hcl", Text: []byte(`
locals {
  a = try(tolist([merge(local).b, ["x"]])[0][0], "wrong")
  b = try(merge(local).none, ["right"])
}
cluster "shop" {
  postgres { version = 15 }
  node "a" { host = local.a }
}
`)}}, hclspec.Options{})
	if diags.Errors() != 1 || !strings.Contains(diags.Error(), "x.hcl:3:") {
		t.Errorf("got %v, want one error in line 3", diags)
	}
}
