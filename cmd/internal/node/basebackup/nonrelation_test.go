package basebackup_test

import (
	"bytes"
	"context"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/restore"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/pg/pgtest"
)

// Before version 17, the server takes the files of an extension such as PGroonga for damaged relations.
func TestBackupWithFilesThatAreNoRelations(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	major := pgtest.Major(t)
	f := newFixtureWith(t, major)
	database := filepath.Dir(f.primary.SQL(t, "SELECT pg_relation_filepath('public.t')"))
	for _, name := range []string{"pgrn", "pgrn.0000000"} {
		// The first bytes would be the LSN of a page. The server does not verify one that is later than the backup.
		content := append(make([]byte, 8), bytes.Repeat([]byte{1}, 8184)...)
		if err := f.primary.SystemUser().WriteFile(filepath.Join(f.primary.DataDir(), database, name), content); err != nil {
			t.Fatal(err)
		}
		if _, err := f.request(t, f.primary).Take(t.Context()); err != nil {
			t.Errorf("with the file %s on version %d: %v", name, major, err)
		}
	}
}

func TestAStrayFileAmongTheTablespacesIsOmitted(t *testing.T) {
	f := newFixtureWith(t, pgtest.Major(t))
	for _, name := range []string{"README", "16500"} {
		if err := f.primary.SystemUser().WriteFile(filepath.Join(f.primary.DataDir(), "pg_tblspc", name), nil); err != nil {
			t.Fatal(err)
		}
	}
	var log strings.Builder
	r := f.request(t, f.primary)
	r.Options.Logger = zerolog.New(zerolog.SyncWriter(&log))
	entry := backUp(t, r, backup.MethodFull, "")
	if !strings.Contains(log.String(), "pg_tblspc/README") {
		t.Errorf("the log does not name the file: %s", &log)
	}
	n := pgtest.New(t, "restored")
	fetch := func(ctx context.Context, dir string) error {
		return restore.Fetch(ctx, restore.Options{Repository: f.repository, Entry: entry, Dir: dir, User: n.SystemUser()})
	}
	if _, err := n.Recovery.Verify(t.Context(), recovery.VerifyOptions{Fetch: fetch}); err != nil {
		t.Error(err)
	}
}
