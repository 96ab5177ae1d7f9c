package backup

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestCheckWritableLeavesNothing(t *testing.T) {
	parent := t.TempDir()
	newRepository := filepath.Join(parent, "backups", "prod")
	r, err := Open(t.Context(), Config{URL: "file://" + newRepository})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	names := func(dir string) int {
		entries, _ := os.ReadDir(dir)
		return len(entries)
	}
	if err := r.CheckWritable(t.Context()); err != nil || names(parent) != 0 {
		t.Errorf("before the first write: %v, %d names are left", err, names(parent))
	}
	if err := r.Claim(t.Context(), Owner{Cluster: "c", ClusterID: "1", SystemID: 7, At: time.Now()}); err != nil {
		t.Fatal(err)
	}
	before := names(newRepository)
	if err := r.CheckWritable(t.Context()); err != nil || names(newRepository) != before {
		t.Errorf("in a repository in use: %v, %d names are left, %d before", err, names(newRepository), before)
	}
	if err := os.WriteFile(filepath.Join(parent, "file"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	impossible, err := Open(t.Context(), Config{URL: "file://" + filepath.Join(parent, "file", "prod")})
	if err != nil {
		t.Fatal(err)
	}
	defer impossible.Close()
	if err := impossible.CheckWritable(t.Context()); err == nil {
		t.Error("below a file: no error")
	}
}
