package operator

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/audit"
	"github.com/ramhq/ram/pg/backup/ident"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// randomRepository has the backups and the WAL of a cluster with a random history. In each minute, the cluster may
// finish a backup at second 0, commits at second 1 and archives that segment, and may begin a timeline at second 40.
type randomRepository struct {
	t      *testing.T
	random *rand.Rand
	dir    string
	rec    *state.Record
	set    repositories.Set
	r      *backup.Repository
	// story describes the history and the damage.
	story []string

	timeline pg.Timeline
	history  string // the history file of timeline
	// begin is the number of the timeline's first segment, and next that of the one which is being written.
	begin, next uint64
}

const (
	randomMinutes     = 10
	randomSegmentSize = 1 << 20
)

func randomMinute(n int) time.Time { return time.Date(2020, 1, 1, 0, n, 0, 0, time.UTC) }

func newRandomRepository(t *testing.T, seed uint64) *randomRepository {
	s := &randomRepository{t: t, random: rand.New(rand.NewPCG(seed, 0)), dir: t.TempDir(), timeline: 1, begin: 1, next: 1}
	block := spec.NewRepository("main")
	block.URL = "file://" + s.dir
	s.rec = &state.Record{ClusterID: "c1", SystemID: 7, Primary: "a", Spec: &spec.Cluster{
		Repositories: []spec.Repository{block}, Archive: &spec.Archive{Repository: "main"},
	}}
	s.set = repositories.New(func() *state.Record { return s.rec }, t.TempDir())
	s.set.UploadWait = 0
	var err error
	s.r, err = s.set.OpenForWriting(t.Context(), "main")
	s.must(err)
	t.Cleanup(func() { s.r.Close() })
	for n := range randomMinutes {
		if n == 1 || s.random.IntN(4) == 0 {
			s.backUp(n)
		}
		file := pg.SegmentName(s.timeline, s.next, randomSegmentSize)
		name, _ := backup.WALName(file)
		s.write(name, pgtest.Segment(file, 7, randomMinute(n).Add(time.Second)))
		s.note("minute %d: segment %s", n, file)
		s.next++
		if s.random.IntN(6) == 0 {
			s.beginTimeline(n)
		}
	}
	return s
}

func (s *randomRepository) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *randomRepository) note(format string, args ...any) {
	s.story = append(s.story, fmt.Sprintf(format, args...))
}

func (s *randomRepository) write(name string, content []byte) backup.Stored {
	stored, err := s.r.Write(s.t.Context(), name, content, backup.CreateOptions{})
	s.must(err)
	return stored
}

func (s *randomRepository) backUp(minute int) {
	at := randomMinute(minute)
	id, _ := ident.NewID(at, "b")
	name := backup.NewPackName(id, 1)
	pack := backup.Pack{Data: s.write(name+backup.PackSuffix, nil), Index: s.write(name+backup.IndexSuffix, nil)}
	s.must(s.r.SavePacks(s.t.Context(), id, backup.PackList{Packs: []backup.Pack{pack}}))
	end := pg.LSN(s.next*randomSegmentSize + 40)
	e := backup.Entry{
		ID: id, SystemID: 7, Timeline: s.timeline, StartLSN: end, StopLSN: end, SegmentSize: randomSegmentSize,
		Started: at, Finished: at, PackCount: 1, Map: s.write(backup.MapName(id), nil),
	}
	s.must(s.r.Publish(s.t.Context(), e))
	standalone := minute > 1 && s.random.IntN(5) == 0
	if standalone {
		s.must(s.r.UpdateRetention(s.t.Context(), id, func(r *backup.Retention) { r.Standalone = true }))
	}
	s.note("minute %d: backup, standalone: %t", minute, standalone)
}

// beginTimeline promotes a standby, or restores the cluster. Either may abandon archived segments.
func (s *randomRepository) beginTimeline(minute int) {
	reason := pg.ReasonPromotion
	if s.random.IntN(2) == 0 {
		reason = "before 2020-01-01"
	}
	s.next -= min(s.random.Uint64N(3), s.next-s.begin)
	s.begin = s.next
	s.history += fmt.Sprintf("%d\t%s\t%s\n", s.timeline, pg.LSN(s.next*randomSegmentSize+40), reason)
	s.timeline += pg.Timeline(1 + s.random.IntN(2))
	s.write("wal/history/"+s.timeline.HistoryFileName(), []byte(s.history))
	began := randomMinute(minute).Add(40 * time.Second)
	s.write(fmt.Sprintf("wal/history/%08X.began", uint32(s.timeline)), []byte(began.Format(time.RFC3339)))
	s.note("minute %d: timeline %d from segment %d, %s", minute, s.timeline, s.next, reason)
}

// damage removes or truncates up to three objects, has a verification record that, and repairs some of them.
func (s *randomRepository) damage() (isIntact bool) {
	patterns := []string{"wal/0*/*/*", "wal/0*/*/*", "wal/0*/*/*", "wal/history/*", "data/*/*", "backups/*/backup.json"}
	repaired := map[string][]byte{}
	count := s.random.IntN(4)
	for range count {
		paths, _ := filepath.Glob(filepath.Join(s.dir, patterns[s.random.IntN(len(patterns))]))
		if len(paths) == 0 {
			continue
		}
		path := paths[s.random.IntN(len(paths))]
		content, err := os.ReadFile(path)
		s.must(err)
		s.must(os.Remove(path))
		how := []string{"removed", "truncated", "truncated and repaired"}[s.random.IntN(3)]
		if how == "truncated and repaired" && filepath.Base(path) == "backup.json" {
			// The verification would skip the WAL of that backup, and only a restore finds damage that is not recorded.
			how = "truncated"
		}
		if how != "removed" {
			s.must(os.WriteFile(path, content[:len(content)/2], 0o600))
		}
		if how == "truncated and repaired" {
			repaired[path] = content
		}
		s.note("%s: %s", how, strings.TrimPrefix(path, s.dir))
	}
	_, err := audit.Run(s.t.Context(), s.r, audit.Options{All: true, Workers: 1, Progress: func(pg.Bytes) {}})
	s.must(err)
	for path, content := range repaired {
		s.must(os.WriteFile(path, content, 0o600))
	}
	return count == 0
}

// services returns those of a leader whose primary is down, archives, or fails to archive. A running primary may not
// have finished the upload of its last segment but one.
func (s *randomRepository) services() Services {
	var primary state.NodeView
	if mode := s.random.IntN(3); mode > 0 {
		primary.Reachable = true
		primary.Report.Server.State = pg.ServerRunning
		report := &state.ArchiveReport{}
		if mode == 2 {
			report = &state.ArchiveReport{Backlog: 1, Failure: "disk full"}
		}
		primary.Report.Archive = report
		next := pg.SegmentName(s.timeline, s.next, randomSegmentSize)
		if s.next-s.begin >= 2 && s.random.IntN(2) == 0 {
			next = pg.SegmentName(s.timeline, s.next-2, randomSegmentSize)
			paths, _ := filepath.Glob(filepath.Join(s.dir, "wal/*/*", next+"*"))
			for _, path := range paths {
				s.must(os.Remove(path))
			}
		}
		s.set.FirstUnarchived = func(context.Context, string) (string, error) { return next, nil }
		s.note("the primary has yet to archive %s: %+v", next, *report)
	}
	fsm := statestore.NewFSM()
	fsm.Set(s.rec)
	leader := fixedLeader{obs: state.Observed{Nodes: map[string]state.NodeView{"a": primary}}}
	switchWAL := func(context.Context, string, struct{}) (pg.LSN, error) { return 0, nil }
	return New(Config{Store: statestore.Store{FSM: fsm}, Leader: leader, Repositories: s.set, Calls: Calls{SwitchWAL: switchWAL}})
}

func TestTheListShowsATimeExactlyIfARestoreAcceptsIt(t *testing.T) {
	seeds := uint64(60)
	if testenv.Abridged(t) {
		seeds = 4
	}
	outcomes := map[bool]int{}
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			// Each request opens the repository with new pools of buffers, which outlive a garbage collection. Without this
			// call they would count as live data, and make the collections ever rarer.
			runtime.GC()
			s := newRandomRepository(t, seed)
			isIntact := s.damage()
			services := s.services()
			list, err := services.Backups.Restorable(t.Context(), "main")
			s.must(err)
			if isIntact && len(list.Damage) > 0 {
				t.Errorf("an intact repository has the damage %+v", list.Damage)
			}
			content, err := services.Page.readRepository(t.Context(), "main", time.Now())
			s.must(err)
			for n := range randomMinutes {
				for _, second := range []time.Duration{0, 1, 40} {
					at := randomMinute(n).Add(second * time.Second)
					request := api.RestoreRequest{Target: state.RecoveryTarget{Time: at}, DryRun: true}
					_, _, err := services.Restore.prepareSource(t.Context(), s.rec, request)
					listings := countPeriodsWith(list.Periods, at)
					if listings > 1 || (listings == 1) != (err == nil) {
						t.Errorf("%s is in %d periods, and a restore returns %v", at.Format(time.TimeOnly), listings, err)
					}
					outcomes[err == nil]++
					// The page also offers the end of a backup that no period includes.
					commands := content.Commands(api.Moment{Time: at})
					if strings.Contains(commands.Restore, "--to-time") != (err == nil) {
						t.Errorf("%s: the page offers %+v, and a restore returns %v", at.Format(time.TimeOnly), commands, err)
					}
				}
			}
			if t.Failed() {
				t.Logf("periods: %+v\n%s", list.Periods, strings.Join(s.story, "\n"))
			}
		})
	}
	t.Logf("%d restores were accepted, and %d rejected", outcomes[true], outcomes[false])
	if len(outcomes) < 2 {
		t.Error("want restores of both kinds")
	}
}

// countPeriodsWith returns the number of periods that contain a time, as the API documents them.
func countPeriodsWith(periods []api.Period, at time.Time) int {
	lacks := func(p api.Period) bool {
		precedesEnd := p.UntilNow || at.Before(p.Until)
		return at.Before(p.Since) || !precedesEnd
	}
	return len(slices.DeleteFunc(slices.Clone(periods), lacks))
}
