package wal

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
)

// archiveAsPostgreSQL handles a ready file as PostgreSQL's archiver and ArchiveCommand do.
func (b *testArchiver) archiveAsPostgreSQL(t *testing.T, file string) error {
	t.Helper()
	if _, err := os.Stat(filepath.Join(b.cfg.MarkerDir, file)); err != nil {
		if err := b.Push(t.Context(), file); err != nil {
			return err
		}
	}
	status := filepath.Join(statusDir(b.dir), file)
	return os.Rename(status+readySuffix, status+".done")
}

// The cluster left timeline 1 in segment 3 for timeline 3, and that at the end of segment 5. It never used timeline 2.
const historyOfTimeline4 = "1\t0/380000\tno recovery target specified\n3\t0/600000\tno recovery target specified\n"

func TestStandbyWaitsOnlyForWALThatRecoveryReads(t *testing.T) {
	for _, c := range []struct {
		rule, file string
		waits      bool
	}{
		{"a segment before a switchpoint", pg.SegmentName(1, 2, 1<<20), true},
		{"the segment that contains a switchpoint", pg.SegmentName(1, 3, 1<<20), false},
		{"its copy on the next timeline", pg.SegmentName(3, 3, 1<<20), true},
		{"a partial segment", pg.SegmentName(1, 3, 1<<20) + ".partial", false},
		{"a segment after a switchpoint", pg.SegmentName(1, 4, 1<<20), false},
		{"a segment that ends at a switchpoint", pg.SegmentName(3, 5, 1<<20), true},
		{"a segment of an abandoned timeline", pg.SegmentName(2, 3, 1<<20), false},
		{"the history of an abandoned timeline", "00000002.history", false},
		{"the history of an ancestor", "00000003.history", true},
		{"the current history", "00000004.history", true},
		{"a segment of the current timeline", pg.SegmentName(4, 6, 1<<20), true},
	} {
		t.Run(c.rule, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newTestArchiver(t, Standby)
				b.write(t, "00000002.history", []byte("1\t0/340000\tno recovery target specified\n"))
				b.write(t, "00000003.history", []byte("1\t0/380000\tno recovery target specified\n"))
				b.write(t, "00000004.history", []byte(historyOfTimeline4))
				b.write(t, "00000005.history", []byte("# reserved\n"))
				b.put(t, segmentFile(2), 1)
				b.ready(t, c.file)
				if err := b.Push(t.Context(), c.file); c.waits {
					wantError(t, err, ErrNotYetArchived)
				} else if err != nil {
					t.Error(err)
				}
				if stored := names(t, b.repo, "wal/"); len(stored) > 0 {
					t.Error("the standby has stored", stored)
				}
			})
		})
	}
}

// The times are those of synctest, in which only the store's latency counts.
func TestStandbyKeepsUpWithThePrimaryOnADistantStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const files = 100
		_, open := newDistantBucket(t)
		took := map[Role]time.Duration{}
		for _, role := range []Role{Primary, Standby} {
			a := newTestArchiver(t, role, func(c *ArchiverConfig) {
				c.Open = open
				c.StandbyReadsBack = func() bool { return true }
			})
			for n := range files {
				a.put(t, segmentFile(n+1), 1)
				a.ready(t, segmentFile(n+1))
			}
			began := time.Now()
			for n := range files {
				if err := a.archiveAsPostgreSQL(t, segmentFile(n+1)); err != nil {
					t.Fatal(err)
				}
			}
			took[role] = time.Since(began)
		}
		if took[Standby] > took[Primary] {
			t.Errorf("the primary archived %d segments in %s, but the standby needed %s", files, took[Primary], took[Standby])
		}
	})
}

// After three failures, PostgreSQL's archiver sleeps for a minute.
func TestStandbyWakesTheArchiverWhenThePrimaryHasCaughtUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		woken := make(chan struct{}, 1)
		b := newTestArchiver(t, Standby, func(c *ArchiverConfig) { c.Wake = func() { woken <- struct{}{} } })
		var primary testArchiver
		primary.open(t, Primary, b.repo)
		b.put(t, segmentFile(3), 1)
		b.ready(t, segmentFile(3))
		wantError(t, b.Push(t.Context(), segmentFile(3)), ErrNotYetArchived)
		primary.put(t, segmentFile(3), 1)
		if err := primary.Push(t.Context(), segmentFile(3)); err != nil {
			t.Fatal(err)
		}
		select {
		case <-woken:
		case <-time.After(time.Minute):
			t.Error("the archiver was not woken")
		}
	})
}

// The new primary was cloned after segment 4, which the lost primary had not archived.
func TestStandbyStoresASegmentThatThePrimaryHasSkipped(t *testing.T) {
	const history = "1\t0/180000\tno recovery target specified\n"
	on2 := func(n uint64) string { return pg.SegmentName(2, n, 1<<20) }
	for _, c := range []struct {
		rule, ownHistory string
		want             []string
	}{
		{"on the cluster's timeline", history, []string{on2(4), on2(5), "00000002.began", "00000002.history"}},
		{"not after a manual promotion", "1\t0/170000\tno recovery target specified\n", []string{on2(5), "00000002.began", "00000002.history"}},
	} {
		t.Run(c.rule, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newTestArchiver(t, Standby)
				var primary testArchiver
				primary.open(t, Primary, b.repo)
				primary.write(t, "00000002.history", []byte(history))
				primary.put(t, on2(5), 1)
				for _, file := range []string{"00000002.history", on2(5)} {
					if err := primary.Push(t.Context(), file); err != nil {
						t.Fatal(err)
					}
				}
				b.write(t, "00000002.history", []byte(c.ownHistory))
				for _, file := range []string{on2(4), on2(5), on2(6)} {
					b.put(t, file, 1)
					b.ready(t, file)
				}
				if err := b.Push(t.Context(), on2(4)); (err == nil) != slices.Contains(c.want, on2(4)) {
					t.Errorf("Push returned %v", err)
				}
				wantError(t, b.Push(t.Context(), on2(6)), ErrNotYetArchived)
				if diff := cmp.Diff(c.want, names(t, b.repo, "wal/")); diff != "" {
					t.Error(diff)
				}
			})
		})
	}
}
