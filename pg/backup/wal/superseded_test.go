package wal

import (
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg"
)

func TestOnlyAFileOfTheHistoryCanBlockTheArchive(t *testing.T) {
	recycled := segment(t, segmentFile(1), systemID, 1)
	for _, c := range []struct {
		rule, file string
		content    []byte
		blocks     bool
	}{
		{"a recycled segment at the switchpoint", segmentFile(4), recycled, false},
		{"a recycled segment after the switchpoint", segmentFile(9), recycled, false},
		{"a preallocated segment", segmentFile(4), make([]byte, 1<<20), false},
		{"a truncated partial segment", segmentFile(4) + ".partial", segment(t, segmentFile(4), systemID, 1)[:8192], false},
		{"a recycled segment of an abandoned timeline", pg.SegmentName(2, 3, 1<<20), recycled, false},
		{"another version of an abandoned segment", segmentFile(5), segment(t, segmentFile(5), systemID, 2), false},
		{"the last segment before the switchpoint", segmentFile(3), recycled, true},
		{"a segment of the current timeline", pg.SegmentName(3, 4, 1<<20), recycled, true},
	} {
		t.Run(c.rule, func(t *testing.T) {
			b := newTestArchiver(t, Primary)
			b.write(t, "00000003.history", []byte("1\t0/400000\tno recovery target specified\n"))
			b.put(t, segmentFile(5), 1)
			if err := b.Push(t.Context(), segmentFile(5)); err != nil {
				t.Fatal(err)
			}
			b.write(t, c.file, c.content)
			if err := b.Push(t.Context(), c.file); (err != nil) != c.blocks {
				t.Errorf("Push returned %v; want an error: %t", err, c.blocks)
			}
			if got, want := names(t, b.repo, "wal/"), []string{segmentFile(5)}; !slices.Equal(got, want) {
				t.Errorf("the repository has %q, want %q", got, want)
			}
		})
	}
}

// If a timeline ends with a segment, a server that follows the next one keeps the recycled file after that segment, and
// later marks it as ready. The daemon begins to archive only then, as after an upgrade from a version that was blocked.
func TestARecycledSegmentOfAnOldTimelineDoesNotBlockTheArchive(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	t.Parallel()
	a := newServer(t).start(t)
	a.switchWAL(t, 5)
	a.sql(t, "CHECKPOINT")
	last, err := pg.ParseWALFile(a.sql(t, "SELECT pg_walfile_name(pg_switch_wal())"))
	if err != nil {
		t.Fatal(err)
	}
	recycled := segmentFile(int(last.Number(1<<20)) + 1)
	a.signal(t, syscall.SIGQUIT)
	if err := a.account.user().CreateFlag(filepath.Join(a.data(), "standby.signal")); err != nil {
		t.Fatal(err)
	}

	b := newEmptyServer(t)
	copyDir(t, a.data(), b.data())
	b.start(t, "wal_keep_size=64MB").sql(t, "SELECT pg_promote()::text")
	b.sql(t, "CREATE TABLE followed ()")
	d := newDaemon(t, a, newRepository(t, a.systemID(t)), NoRole)
	a.start(t, append(d.archiving(t), "primary_conninfo=user=postgres host="+b.dir)...)
	waitFor(t, "the new timeline", func() bool { return a.sql(t, "SELECT (to_regclass('followed') IS NULL)::text") == "false" })
	a.sql(t, "SELECT pg_promote()::text")
	a.switchWAL(t, 2)
	a.sql(t, "CHECKPOINT")
	if _, err := os.Lstat(filepath.Join(statusDir(a.wal()), recycled+readySuffix)); err != nil {
		t.Fatal("PostgreSQL does not offer the recycled segment:", err)
	}

	d.role.set(Primary)
	later := a.sql(t, "SELECT pg_walfile_name(pg_switch_wal())")
	waitFor(t, "PostgreSQL to archive "+later, func() bool {
		if failure := d.Archiver.State().Error; failure != "" {
			t.Fatal(failure)
		}
		return a.sql(t, "SELECT coalesce(last_archived_wal, '') FROM pg_stat_archiver") == later
	})
}
