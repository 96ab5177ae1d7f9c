package basebackup_test

import (
	"bytes"
	"path/filepath"
	"testing"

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
