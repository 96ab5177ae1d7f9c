package repositories_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/audit"
	"github.com/ramhq/ram/pg/backup/ident"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// shelf is an encrypted repository with the segments 1 to 9. Segment n has a commit in minute n, and timeline 2 begins in
// segment 5. The backups a, b and c end in the segments 2, 4 and 7; a and b share a pack.
type shelf struct {
	t    *testing.T
	dir  string
	rec  *state.Record
	set  repositories.Set
	r    *backup.Repository
	last uint64 // the last segment that the primary has archived
}

func minute(n int) time.Time { return time.Date(2027, 1, 1, 0, n, 0, 0, time.UTC) }

func newShelf(t *testing.T) *shelf {
	s := &shelf{t: t, dir: t.TempDir(), last: 9}
	block := spec.NewRepository("main")
	block.URL = "file://" + s.dir
	block.Encryption = &spec.Encryption{KeyFile: s.newKey()}
	s.rec = &state.Record{ClusterID: "c1", SystemID: 7, Spec: &spec.Cluster{Repositories: []spec.Repository{block}}}
	s.set = repositories.New(func() *state.Record { return s.rec }, t.TempDir())
	var err error
	s.r, err = s.set.OpenForWriting(t.Context(), "main")
	s.must(err)
	t.Cleanup(func() { s.r.Close() })
	s.write("wal/history/00000002.history", []byte("1\t0/580000\tno recovery target specified\n"))
	for n := 1; n <= 9; n++ {
		s.archive(s.r, pg.Timeline(1+n/5), n)
	}
	var pack backup.Pack
	for i, n := range []int{2, 4, 7} {
		id, _ := ident.NewID(minute(n), "abc"[i:i+1])
		if name := backup.NewPackName(id, 1); n != 4 {
			pack = backup.Pack{Data: s.write(name+backup.PackSuffix, nil), Index: s.write(name+backup.IndexSuffix, nil)}
		}
		s.must(s.r.SavePacks(t.Context(), id, backup.PackList{Packs: []backup.Pack{pack}}))
		s.must(s.r.Publish(t.Context(), backup.Entry{
			ID: id, ClusterID: "c1", SystemID: 7, Timeline: pg.Timeline(1 + n/5), StartLSN: pg.LSN(n<<20 + 40), StopLSN: pg.LSN(n<<20 + 40),
			SegmentSize: 1 << 20, Started: minute(n), Finished: minute(n), PackCount: 1, Map: s.write(backup.MapName(id), nil),
		}))
	}
	s.updateCatalog()
	return s
}

func (s *shelf) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *shelf) newKey() string {
	key, err := ident.GenerateKey()
	path := filepath.Join(s.t.TempDir(), "key")
	s.must(errors.Join(err, os.WriteFile(path, []byte(key), 0o600)))
	return path
}

func (s *shelf) updateCatalog() {
	catalog, err := repositories.CatalogOf(s.t.Context(), s.r)
	s.must(err)
	s.rec.Catalogs = map[string]state.Catalog{"main": *catalog}
}

func (s *shelf) write(name string, content []byte) backup.Stored {
	stored, err := s.r.Write(s.t.Context(), name, content, backup.CreateOptions{})
	s.must(err)
	return stored
}

func (s *shelf) archive(r *backup.Repository, t pg.Timeline, n int) {
	file := pg.SegmentName(t, uint64(n), 1<<20)
	name, _ := backup.WALName(file)
	_, err := r.Write(s.t.Context(), name, pgtest.Segment(file, 7, minute(n).Add(time.Second)), backup.CreateOptions{})
	s.must(err)
}

// damage changes the first object that matches a pattern. If change returns nil, the object is removed.
func (s *shelf) damage(pattern string, change func([]byte) []byte) (repair func()) {
	paths, _ := filepath.Glob(filepath.Join(s.dir, pattern))
	original, err := os.ReadFile(paths[0])
	s.must(errors.Join(err, os.Remove(paths[0])))
	if changed := change([]byte(string(original))); changed != nil {
		s.must(os.WriteFile(paths[0], changed, 0o600))
	}
	return func() { s.must(os.WriteFile(paths[0], original, 0o600)) }
}

func flipLast(b []byte) []byte { b[len(b)-1] ^= 1; return b }

var damages = map[string]func([]byte) []byte{
	"missing":   func([]byte) []byte { return nil },
	"truncated": func(b []byte) []byte { return b[:len(b)-9] },
	"header":    func(b []byte) []byte { b[40] ^= 0x20; return b }, // usually looks like another key
	"last byte": flipLast,
}

func (s *shelf) audit(o audit.Options) audit.Result {
	o.Workers, o.Progress = 1, func(pg.Bytes) {}
	result, err := audit.Run(s.t.Context(), s.r, o)
	s.must(err)
	return result
}

// want compares the minutes of each period, and a word for each finding, with those of the primary's survey.
func (s *shelf) want(want string) {
	s.t.Helper()
	isSent := func(file string) bool { return file <= pg.SegmentName(2, s.last, 1<<20) }
	uploads := wal.Uploads{Timeline: 2, IsSent: isSent}
	found, err := s.set.Survey(s.t.Context(), "main", s.r, uploads)
	s.must(err)
	s.rec.Surveys = map[string]state.Survey{"main": found.Survey}
	listed, err := s.set.Restorable(s.t.Context(), "main", s.r, uploads)
	s.must(err)
	var words []string
	for _, p := range listed.Periods {
		words = append(words, fmt.Sprint(p.Since.Minute(), "-", p.Until.Minute()))
	}
	for _, d := range found.Damage {
		if d.Minor {
			words = append(words, "minor")
		} else {
			words = append(words, "damage")
		}
	}
	if found.NeedsBackup {
		words = append(words, "backup")
	}
	if got := strings.Join(words, " "); got != want {
		s.t.Errorf("got %q, want %q: %+v", got, want, found.Damage)
	}
}

func TestDamageLastsUntilTheObjectReadsCorrectly(t *testing.T) {
	for pattern, want := range map[string]string{
		"wal/*/*/*01.*":           "2-9",
		"wal/*/*/*03.*":           "2-2 4-9 damage",
		"wal/*/*/*05.*":           "2-4 7-9 damage",
		"wal/*/*/*08.*":           "2-7 damage backup",
		"wal/*/*/*09.*":           "2-8 damage backup",
		"data/*-a/*.pack.*":       "7-9 damage damage",
		"backups/*-a/map.*":       "4-9 damage",
		"backups/*-a/packs.json":  "4-9 damage",
		"backups/*-a/backup.json": "4-9 damage",
	} {
		for name, change := range damages {
			t.Run(pattern+" "+name, func(t *testing.T) {
				s := newShelf(t)
				repair := s.damage(pattern, change)
				s.audit(audit.Options{All: true})
				s.want(want)
				s.audit(audit.Options{})
				s.want(want)
				repair()
				s.audit(audit.Options{All: true})
				s.want("2-9")
			})
		}
	}
}

func TestAHistoryFileIsNeededToCrossTimelines(t *testing.T) {
	s := newShelf(t)
	s.damage("wal/history/*", flipLast)
	s.want("2-2 4-4 7-7 damage backup")
	s.damage("wal/history/*", damages["missing"])
	s.want("2-4 7-9 damage backup")
}

func TestAnAbandonedTimelineHasItsOwnPeriod(t *testing.T) {
	s := newShelf(t)
	s.archive(s.r, 1, 5)
	s.archive(s.r, 1, 6)
	s.want("2-9") // without its beginning, timeline 2 counts as the current one at all times
	s.write("wal/history/00000002.began", []byte(minute(7).Add(-time.Second).Format(time.RFC3339)))
	s.want("2-6 6-9")
	s.damage("wal/00000001/*/*06.*", flipLast)
	s.audit(audit.Options{All: true})
	s.want("2-5 6-9 minor")
}

func TestDamageEndsWithTheLastBackupThatNeedsTheObject(t *testing.T) {
	s := newShelf(t)
	s.damage("wal/*/*/*03.*", flipLast)
	s.audit(audit.Options{All: true})
	id := s.rec.Catalogs["main"].Backups[0].ID
	s.must(s.r.DeleteBackup(t.Context(), id))
	s.want("4-9 damage") // no job has deleted it
	s.updateCatalog()
	s.want("4-9 minor")
	s.rec.Operations = []state.Operation{{Job: &state.Job{Repository: "main", Delete: []string{id}}}}
	s.want("4-9")
}

func TestTurnsReadEverythingAlthoughTheArchiveGrowsFaster(t *testing.T) {
	s := newShelf(t)
	s.damage("backups/*-a/map.*", flipLast) // the last object of a pass
	const objects = 8 + 4 + 3
	// Each turn reads two objects, and the archive grows by three.
	for turn := range (objects + 1) / 2 {
		s.want(fmt.Sprint("2-", 9+3*turn))
		s.audit(audit.Options{Bytes: 1, Time: time.Hour})
		for n := range 3 {
			s.archive(s.r, 2, 10+3*turn+n)
		}
		s.last += 3
	}
	s.want("4-33 damage")
}

func TestWhatCannotBeReadIsNeitherDamagedNorIntact(t *testing.T) {
	s := newShelf(t)
	other, err := backup.Open(t.Context(), backup.Config{URL: "file://" + s.dir, KeyFile: s.newKey()})
	s.must(err)
	defer other.Close()
	s.archive(other, 2, 6)
	s.archive(other, 2, 7)
	s.damage("wal/*/*/*03.*", flipLast)
	if got := s.audit(audit.Options{All: true}); !errors.Is(got.KeyError, backup.ErrKey) || got.Read >= got.Retained {
		t.Errorf("with two segments of another key: %+v", got)
	}
	s.want("2-2 4-9 damage")

	unmount := func(pg.Bytes) { _ = os.Rename(s.dir, s.dir+".away") }
	_, err = audit.Run(t.Context(), s.r, audit.Options{All: true, Workers: 1, Progress: unmount})
	if !errors.Is(err, backup.ErrUnavailable) {
		t.Errorf("during an outage: %v", err)
	}
	s.must(os.Rename(s.dir+".away", s.dir))
	s.want("2-2 4-9 damage")
}

// auditDuring reads all objects, and calls act after the first reads.
func (s *shelf) auditDuring(act func()) {
	once := sync.OnceFunc(act)
	result, err := audit.Run(s.t.Context(), s.r, audit.Options{All: true, Workers: 1, Progress: func(pg.Bytes) { once() }})
	s.must(err)
	if result.Read != result.Retained || result.KeyError != nil {
		s.t.Errorf("the audit is incomplete: %+v", result)
	}
}

func TestWhatRetentionDeletesDuringAnAuditIsNoDamage(t *testing.T) {
	s := newShelf(t)
	s.damage("wal/*/*/*08.*", flipLast)
	s.auditDuring(func() {
		for _, b := range s.rec.Catalogs["main"].Backups[:2] {
			s.must(s.r.DeleteBackup(t.Context(), b.ID))
		}
		kept, err := s.r.Backups(t.Context())
		s.must(err)
		_, err = wal.Expire(t.Context(), s.r, kept)
		s.must(err)
	})
	record, err := s.r.Audit(t.Context())
	s.must(err)
	if got, want := slices.Sorted(maps.Keys(record.Damaged)), pg.SegmentName(2, 8, 1<<20); !slices.Equal(got, []string{want}) {
		t.Errorf("the damaged segments are %v, want only %s", got, want)
	}
	if left, _ := filepath.Glob(filepath.Join(s.dir, "data", "*-a", "*")); len(left) > 0 {
		t.Errorf("the audit has marked deleted packs: %v", left)
	}
}

func TestAnAuditKeepsWhatAnotherHasFoundMeanwhile(t *testing.T) {
	s := newShelf(t)
	s.damage("wal/*/*/*03.*", flipLast)
	s.auditDuring(func() {
		s.archive(s.r, 2, 10)
		s.damage("wal/*/*/*0A.*", flipLast)
		s.audit(audit.Options{SuspectFrom: 10 << 20, SuspectTo: 11 << 20})
	})
	if record, err := s.r.Audit(t.Context()); err != nil || len(record.Damaged) != 2 {
		t.Errorf("the damaged segments are %v, %v; want two", record.Damaged, err)
	}
}

func TestAnAuditDoesNotWithdrawDamageThatIsNewerThanItsReads(t *testing.T) {
	s := newShelf(t)
	total := s.audit(audit.Options{All: true}).Retained
	_, err := audit.Run(t.Context(), s.r, audit.Options{All: true, Workers: 1, Progress: func(read pg.Bytes) {
		if read == total {
			s.damage("wal/*/*/*08.*", flipLast)
			s.damage("data/*-a/*.pack*", flipLast)
			s.audit(audit.Options{All: true})
		}
	}})
	s.must(err)
	record, err := s.r.Audit(t.Context())
	s.must(err)
	entries, err := s.r.Backups(t.Context())
	s.must(err)
	if len(record.Damaged) != 1 || !entries[0].HasDamagedObjects() {
		t.Errorf("the damaged segments are %v, and the first backup has %+v; want both damaged", record.Damaged, entries[0].Verification)
	}
}

// ram 0.2.0 and 0.3.0 have recorded damage without a kind.
func TestAVanishedBackupStaysKnownWhateverItsReasonSays(t *testing.T) {
	for _, kind := range []state.DamageKind{state.MissingBackup, ""} {
		s := newShelf(t)
		id := s.rec.Catalogs["main"].Backups[0].ID
		s.must(s.r.DeleteBackup(t.Context(), id))
		s.updateCatalog()
		s.rec.Surveys = map[string]state.Survey{"main": {Damage: []state.Damage{
			{Kind: kind, Object: id, Reason: "another wording"},
			{Object: "000000010000000000000003", Reason: "repaired since"},
			{Object: "wal/history/00000002.began", Reason: "repaired since"},
		}}}
		s.want("4-9 minor")
		if got := s.rec.Surveys["main"].Damage[0].Kind; got != state.MissingBackup {
			t.Errorf("recorded with kind %q: got kind %q, want %q", kind, got, state.MissingBackup)
		}
	}
}

func TestTheWorkersOfTheNodeRaiseTheConcurrentReads(t *testing.T) {
	s := newShelf(t)
	s.rec.Spec.Nodes = []spec.Node{{Name: "small", Workers: 1}, {Name: "large", Workers: 40}}
	for node, want := range map[string]int{"small": 16, "large": 80} {
		s.set.Node = node
		r, err := s.set.Open(t.Context(), "main")
		s.must(err)
		if got := r.SmallReads(); got != want {
			t.Errorf("node %s has %d concurrent reads, want %d", node, got, want)
		}
		r.Close()
	}
}

func TestOnlyABackupThatTheArchiveNeverContinuedBecomesStandalone(t *testing.T) {
	for name, test := range map[string]struct {
		before      *spec.Archive // from the minute since until minute 3
		since       int
		moved       bool   // the repository had another URL until then
		missing     string // the numbers of the segments
		marks, want string
	}{
		"a backup before the archive":         {missing: "123", marks: "a", want: "2-2 4-9"},
		"an archive that was elsewhere":       {before: &spec.Archive{Repository: "other"}, missing: "123", marks: "a", want: "2-2 4-9"},
		"an archive that began in time":       {missing: "1", want: "2-9"},
		"that archive, and a later loss":      {missing: "13", want: "2-2 4-9 damage"},
		"a loss that adjoins the gap":         {missing: "1234", marks: "a", want: "2-2 4-4 7-9 minor"},
		"the loss of the first segments":      {before: &spec.Archive{Repository: "main"}, missing: "123", want: "2-2 4-9 minor"},
		"that loss in a copy":                 {before: &spec.Archive{CopyTo: []string{"main"}}, missing: "123", want: "2-2 4-9 minor"},
		"that loss in a moved repository":     {before: &spec.Archive{Repository: "main"}, moved: true, missing: "123", want: "2-2 4-9 minor"},
		"a backup before the known revisions": {since: 3, missing: "123", want: "2-2 4-9 minor"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShelf(t)
			segments, _ := filepath.Glob(filepath.Join(s.dir, "wal/0*/*/*"))
			for _, n := range test.missing {
				s.must(os.Remove(segments[n-'1']))
			}
			before := *s.rec.Spec
			before.Archive = test.before
			if test.moved {
				before.Repositories = []spec.Repository{{Name: "main", URL: "file:///earlier"}}
			}
			s.rec.Spec.Archive = &spec.Archive{Repository: "main"}
			s.rec.History = []state.Revision{{Spec: &before, At: minute(test.since)}, {Spec: s.rec.Spec, At: minute(3)}}
			s.rec.Primary = "a"
			s.set.UploadWait = 0
			s.set.FirstUnarchived = func(context.Context, string) (string, error) { return pg.SegmentName(2, 10, 1<<20), nil }
			ids, err := s.set.MarkUnarchived(t.Context(), "main", s.r)
			s.must(err)
			marks := ""
			for _, id := range ids {
				marks += id[len(id)-1:]
			}
			if marks != test.marks {
				t.Errorf("it has marked %q, want %q", marks, test.marks)
			}
			s.want(test.want)
		})
	}
}
