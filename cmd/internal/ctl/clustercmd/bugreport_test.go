package clustercmd

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

func TestBugReportOnAFullDiskRemovesOnlyItsOwnFile(t *testing.T) {
	dir := testenv.Mount(t, "tmpfs", "size=64k")
	if err := os.WriteFile(filepath.Join(dir, "old.zip"), []byte("old"), 0o600); err != nil {
		t.Fatal(err)
	}
	testenv.FillDisk(t, dir)
	f := ctltest.NewCluster(t, Commands)
	f.Always("GET /bug-report", api.BugReport{Files: map[string]string{"status.txt": "converged"}})
	for name, message := range map[string]string{"old.zip": "name another file", "new.zip": "no space left"} {
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), "bug-report", filepath.Join(dir, name))
		if got.Code == 0 || !strings.Contains(got.Stderr, message) {
			t.Errorf("%s: got %+v, want %q", name, got, message)
		}
	}
	if _, err := os.Stat(filepath.Join(dir, "new.zip")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the incomplete report remains: %v", err)
	}
	if content, err := os.ReadFile(filepath.Join(dir, "old.zip")); string(content) != "old" {
		t.Errorf("the earlier report has %q, %v", content, err)
	}
}
