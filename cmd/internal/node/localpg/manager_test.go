package localpg

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hostfile"
)

// A plan checks only the hosts that are reachable, so each host must also enforce its policy when it writes.
func TestArchiverDoesNotInitializeAForbiddenRepository(t *testing.T) {
	stateDir := t.TempDir()
	for dir, allowed := range map[string]bool{filepath.Join(stateDir, "backups"): true, "/proc/backups": false} {
		c := spec.NewCluster("demo")
		c.Repositories = []spec.Repository{{Name: "main", URL: "file://" + dir}}
		rec := &state.Record{Cluster: "demo", ClusterID: "1", SystemID: 7, Spec: c}
		m := New(Config{
			Spec: c, DataDir: stateDir, Host: hostfile.Host{StateDir: stateDir}, Record: func() *state.Record { return rec },
		})
		defer m.Close()
		repository, err := m.env.Repositories.OpenForWriting(t.Context(), "main")
		if err == nil {
			repository.Close()
		}
		if (err == nil) != allowed || err != nil && !strings.Contains(err.Error(), "backup_dirs") {
			t.Errorf("%s: got %v, want allowed: %t", dir, err, allowed)
		}
	}
}
