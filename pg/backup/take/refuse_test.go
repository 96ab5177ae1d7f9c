package take

import (
	"os"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

func TestRejectedBeforeAnythingIsStored(t *testing.T) {
	s := startPrimary(t, "max_replication_slots=1")
	holdSlot := func(t *testing.T) {
		s.sql(t, "SELECT pg_create_physical_replication_slot('other', true)")
		t.Cleanup(func() { s.sql(t, "SELECT pg_drop_replication_slot('other')") })
	}
	for _, test := range []struct {
		name    string
		prepare func(t *testing.T)
		change  func(o *Options)
		wantErr []string
	}{
		{"another cluster's server", nil, func(o *Options) { o.SystemID++ }, []string{"belongs to another cluster", s.dir}},
		{"no server", nil, func(o *Options) { o.Connect = connector(pg.Conninfo{"host": s.dir, "port": "5433"}) }, []string{"make sure that the server is running"}},
		{"no slot", holdSlot, nil, []string{"raise max_replication_slots"}},
		{"an ID that leads to another directory", nil, func(o *Options) { o.ID = "../x" }, []string{"not the identifier of a backup"}},
		{"an unknown system identifier", nil, func(o *Options) { o.SystemID = 0 }, []string{"not known yet"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			repository, _ := newRepository(t, "zstd", false)
			o := options(t, s, repository)
			if test.prepare != nil {
				test.prepare(t)
			}
			if test.change != nil {
				test.change(&o)
			}
			entry, err := Take(t.Context(), o)
			wantError(t, err, nil, test.wantErr...)
			wantNoBackup(t, repository, entry)
		})
	}
	t.Run("valid options are accepted", func(t *testing.T) {
		repository, _ := newRepository(t, "zstd", false)
		o := options(t, s, repository)
		if _, err := Take(t.Context(), o); err != nil {
			t.Fatal(err)
		}
		t.Run("an ID cannot be reused", func(t *testing.T) {
			waitFor(t, "the only slot to be free", func() bool {
				return s.sql(t, "SELECT count(*) FROM pg_replication_slots") == "0"
			})
			before, _ := repository.List(t.Context(), "")
			_, err := Take(t.Context(), o)
			wantError(t, err, backup.ErrExists, "use another name")
			after, _ := repository.List(t.Context(), "")
			if diff := cmp.Diff(before, after); diff != "" {
				t.Errorf("the first backup was modified: %s", diff)
			}
		})
	})
}

func TestFilesAreReadWithThePrivilegesOfTheServer(t *testing.T) {
	s := startPrimary(t)
	if err := os.WriteFile(s.sql(t, "SHOW data_directory")+"/notes", nil, 0); err != nil {
		t.Fatal(err)
	}
	repository, _ := newRepository(t, "zstd", false)
	_, err := Take(t.Context(), options(t, s, repository))
	wantError(t, err, nil, "notes", "make that file readable")
}
