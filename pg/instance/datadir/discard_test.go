package datadir_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

func TestDiscardedRestoreRemovesOnlyTheTablespaceLocationsThatItHasNamed(t *testing.T) {
	needReadableServers(t)
	n := pgtest.New(t, "a")
	user, staged := n.SystemUser(), n.Data.Restore.DataDir()
	must(t, n.Init(t.Context(), datadir.InitOptions{Generation: 1, Files: pgtest.Files()}), n.Data.Restore.Create(1))
	must(t, user.MakeDir(filepath.Join(staged, "pg_tblspc")))
	disk := filepath.Join(testenv.TempDir(t), "disk")
	own, operators := filepath.Join(disk, "fast.ram-a-1"), filepath.Join(disk, "slow")
	must(t, user.MakeDir(disk))
	for i, location := range []string{own, operators} {
		files := filepath.Join(location, fmt.Sprintf("PG_%d_202209061", n.Data.Major))
		must(t, user.MakeDir(location), user.MakeDir(files), user.WriteFile(filepath.Join(files, "16385"), []byte("data")))
		must(t, user.Symlink(location, filepath.Join(staged, "pg_tblspc", fmt.Sprint(16384+i))))
	}

	must(t, n.Data.Restore.Discard())
	if _, err := os.Lstat(own); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the location that the restore has named remains: %v", err)
	}
	if left, err := os.ReadDir(operators); err != nil || len(left) != 0 {
		t.Errorf("the operator's location has %v, %v; want an empty directory", left, err)
	}
}

// An incomplete set would be listed as if it had all of the operator's files.
func TestForeignFilesAreSavedCompletelyOrNotAtAll(t *testing.T) {
	n := pgtest.NewPrimary(t)
	readable, unreadable := filepath.Join(n.DataDir(), "a-notes"), filepath.Join(n.DataDir(), "b-notes")
	must(t, n.SystemUser().WriteFile(readable, []byte("first")), os.WriteFile(unreadable, []byte("second"), 0))

	_, err := n.Data.Kept.SaveForeign([]string{"a-notes", "b-notes"})
	pgtest.WantError(t, err, os.ErrPermission, "b-notes", "move it out of the data directory")
	if kept, err := n.Data.Kept.List(); err != nil || len(kept) != 0 {
		t.Errorf("the retained files are %+v, %v; want none", kept, err)
	}
	if content, err := os.ReadFile(readable); string(content) != "first" {
		t.Errorf("the original has the content %q, %v", content, err)
	}
}
