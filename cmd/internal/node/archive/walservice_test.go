package archive

import (
	"errors"
	"os"
	"testing"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/nodetest"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestNoWALIsArchivedOrFetchedForAnotherSystem(t *testing.T) {
	for _, rule := range []struct {
		name                        string
		service, assigned, observed pg.SystemID
		want                        wal.Role
	}{
		{"a standby of the current system", 18, 18, 18, wal.Standby},
		{"a standby that stays on the old version", 15, 15, 15, wal.Standby},
		{"the data directory has not been replaced yet", 18, 18, 15, wal.NoRole},
		{"the service has not been restarted yet", 15, 18, 18, wal.NoRole},
	} {
		t.Run(rule.name, func(t *testing.T) {
			ar := &Archive{env: nodetest.UpgradedRepository(t), latest: &local.Latest{}, lease: &local.Lease{}}
			ar.env.Repositories.Record().Spec.Archive = &spec.Archive{Repository: "main"}
			ar.latest.SetAssignment(state.Assignment{
				SystemID: rule.assigned,
				Duty:     state.Follow{Upstream: &state.Upstream{}}.Duty(),
			})
			ar.observedSystem.Store(uint64(rule.observed))
			s := &walService{archive: ar, repositories: ar.env.Repositories}
			s.repositories.System = rule.service
			if got := s.role(); got != rule.want {
				t.Errorf("the role is %d, want %d", got, rule.want)
			}
			if rule.want == wal.NoRole {
				if _, err := s.fetch(t.Context(), "00000002.history"); !errors.Is(err, wal.ErrNoRole) {
					t.Errorf("fetch returned %v", err)
				}
			}
		})
	}
}

func TestAServiceWithDestinationsDoesNotFollowTheArchiveToAnotherURL(t *testing.T) {
	withArchiveAt := func(url string) *spec.Cluster {
		return &spec.Cluster{
			Repositories: []spec.Repository{{Name: "main", URL: url}, {Name: "offsite", URL: "file:///offsite"}},
			Archive:      &spec.Archive{Repository: "main", CopyTo: []string{"offsite"}},
		}
	}
	s := &walService{spec: withArchiveAt("file:///old")}
	s.repositories.Record = func() *state.Record { return &state.Record{Spec: withArchiveAt("file:///new")} }
	if _, err := s.openForWriting(t.Context()); !errors.Is(err, errRepositoryChanged) {
		t.Errorf("opening the archive returned %v, want %v", err, errRepositoryChanged)
	}
}

func TestAfterATakeoverNoHistoryOfAnotherSiteIsFetched(t *testing.T) {
	s := &walService{repositories: nodetest.UpgradedRepository(t).Repositories}
	rec := s.repositories.Record()
	s.repositories.System, rec.Timeline = rec.SystemID, 33
	rec.Superseded = []state.SupersededGroup{{SystemID: rec.SystemID, LastTimeline: 33}}
	file, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	for site, name := range map[string]string{"the old site": "00000002.history", "a rival": "00000042.history"} {
		if !s.isAbandoned(t.Context(), name, file) {
			t.Errorf("a standby would follow %s", site)
		}
	}
}
