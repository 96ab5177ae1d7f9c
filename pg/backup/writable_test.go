package backup

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestCheckWritableLeavesNoFiles(t *testing.T) {
	parent := t.TempDir()
	repositoryDir := filepath.Join(parent, "backups", "prod")
	r, err := Open(t.Context(), Config{URL: "file://" + repositoryDir})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	countEntries := func(dir string) int {
		entries, _ := os.ReadDir(dir)
		return len(entries)
	}
	if err := r.CheckWritable(t.Context()); err != nil || countEntries(parent) != 0 {
		t.Errorf("before the first write: %v, %d entries remain", err, countEntries(parent))
	}
	if err := r.Claim(t.Context(), Owner{Cluster: "c", ClusterID: "1", SystemID: 7, At: time.Now()}); err != nil {
		t.Fatal(err)
	}
	before := countEntries(repositoryDir)
	if err := r.CheckWritable(t.Context()); err != nil || countEntries(repositoryDir) != before {
		t.Errorf("in a repository in use: %v, %d entries remain, %d before", err, countEntries(repositoryDir), before)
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
		t.Error("CheckWritable succeeded for a path below a regular file")
	}
}
