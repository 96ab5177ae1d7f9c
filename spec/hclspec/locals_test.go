package hclspec_test

import (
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
