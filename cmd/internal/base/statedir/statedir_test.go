package statedir

import (
	"os"
	"path/filepath"
	"testing"
)

func TestTheLocalRamdIsNeverOneOfAnotherCluster(t *testing.T) {
	parent := t.TempDir()
	// The file of a ramd that has stopped is blank.
	for dir, text := range map[string]string{"orders/a": `{"address": "10.0.0.11:8080"}`, "staging/a": ""} {
		if err := os.MkdirAll(filepath.Join(parent, dir), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(RunningPath(filepath.Join(parent, dir)), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for cluster, want := range map[string]string{"orders": "orders/a", "staging": "", "other": ""} {
		if want != "" {
			want = filepath.Join(parent, want)
		}
		if got := Only(parent, cluster); got != want {
			t.Errorf("with %s=%s: got %q, want %q", ClusterVariable, cluster, got, want)
		}
	}
}
