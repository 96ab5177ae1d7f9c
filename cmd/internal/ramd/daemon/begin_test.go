package daemon

import (
	"os"
	"path/filepath"
	"testing"
)

func TestDataDirIsFoundWithoutReadingTheSpec(t *testing.T) {
	parent := t.TempDir()
	for dir, spec := range map[string]string{"orders/a": "/etc/ram/orders.hcl", "stock/a": "/etc/ram/stock.hcl", "stock/b": ""} {
		if err := os.MkdirAll(filepath.Join(parent, dir, "raft"), 0o700); err != nil {
			t.Fatal(err)
		}
		if spec == "" {
			continue
		}
		if err := (Options{SpecPath: spec}).noteSpecPath(filepath.Join(parent, dir)); err != nil {
			t.Fatal(err)
		}
	}
	for _, tt := range []struct{ node, spec, want string }{
		{"a", "/etc/ram/orders.hcl", "orders/a"},
		{"a", "/etc/ram/stock.hcl", "stock/a"},
		{"a", "/etc/ram/other.hcl", ""},
		{"b", "/etc/ram/stock.hcl", "stock/b"},
		{"c", "/etc/ram/stock.hcl", ""},
	} {
		got, err := Options{Node: tt.node, SpecPath: tt.spec}.existingDataDirIn(parent)
		if want := filepath.Join(parent, tt.want); (err == nil) != (tt.want != "") || err == nil && got != want {
			t.Errorf("node %s with %s: %s %v", tt.node, tt.spec, got, err)
		}
	}
}
