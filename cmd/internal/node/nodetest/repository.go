package nodetest

import (
	"errors"
	"testing"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/ident"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// EmptyRepository returns the environment of a node without a server, and its empty repository "main".
func EmptyRepository(t *testing.T) (local.Environment, *backup.Repository) {
	t.Helper()
	block := spec.NewRepository("main")
	block.URL = "file://" + t.TempDir()
	rec := &state.Record{
		Format: 1, Cluster: "test", ClusterID: "c1", SystemID: 7, Spec: &spec.Cluster{Repositories: []spec.Repository{block}},
	}
	env := local.Environment{Repositories: repositories.New(func() *state.Record { return rec }, t.TempDir())}
	repository, err := env.Repositories.OpenForWriting(t.Context(), "main")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { repository.Close() })
	return env, repository
}

// IDs of the backups in the repository of UpgradedRepository.
const (
	BeforeUpgrade = "20261120T020000Z-nightly"
	AfterUpgrade  = "20261122T020000Z-nightly"
)

// UpgradedRepository returns the environment of a node whose cluster was upgraded from system 15 to system 18. In its
// repository "main", each system has one backup, one segment and one history file.
func UpgradedRepository(t *testing.T) local.Environment {
	block := spec.NewRepository("main")
	block.URL = "file://" + t.TempDir()
	rec := &state.Record{Cluster: "test", ClusterID: "c1", Spec: &spec.Cluster{Repositories: []spec.Repository{block}}}
	env := local.Environment{Repositories: repositories.New(func() *state.Record { return rec }, t.TempDir())}
	for i, id := range []string{BeforeUpgrade, AfterUpgrade} {
		major := 15 + 3*i
		rec.SystemID = pg.SystemID(major)
		repository, err := env.Repositories.OpenForWriting(t.Context(), "main")
		if err != nil {
			t.Fatal(err)
		}
		defer repository.Close()
		err = repository.Publish(t.Context(), backup.Entry{
			ID: id, Name: "nightly", SystemID: rec.SystemID, Version: major, Timeline: 1, StartLSN: 1 << 20, SegmentSize: 1 << 20,
			Started: ident.Started(id), Finished: ident.Started(id).Add(time.Minute),
		})
		for _, name := range []string{"wal/00000001/0000000100000000/000000010000000000000001", "wal/history/00000002.history"} {
			w, createErr := repository.Create(t.Context(), name, backup.CreateOptions{})
			if createErr == nil {
				_, createErr = w.Commit()
			}
			err = errors.Join(err, createErr)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return env
}
