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
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestAStandbyStoresOnlyIntactSegmentsThatTheRepositoryHasLost(t *testing.T) {
	b := newTestArchiver(t, NoRole)
	e := entries(t, "1:2-2")[0]
	e.ID = "20260102T020000Z-nightly"
	if err := openRepository(t, b.repo).Publish(t.Context(), e); err != nil {
		t.Fatal(err)
	}
	var want []string
	for number, s := range []struct {
		status          string
		damaged, stored bool
	}{
		1: {doneSuffix, false, false}, // no backup needs it
		2: {doneSuffix, false, true},
		3: {doneSuffix, true, false},
		4: {readySuffix, false, true},  // it was lost before the standby has read it back
		5: {readySuffix, false, false}, // the primary has yet to archive it
		6: {"", false, false},          // it is being received
	}[1:] {
		file := segmentFile(number + 1)
		content := pgtest.Segment(file, systemID, time.Now())
		if s.damaged {
			content[70]++
		}
		b.write(t, file, content)
		if s.status != "" {
			b.write(t, filepath.Join("archive_status", file+s.status), nil)
		}
		if s.stored {
			want = append(want, file)
		}
	}
	wantError(t, b.StoreLost(t.Context(), segmentFile(4)), ErrNoRole)
	b.role.set(Standby)
	wantError(t, b.StoreLost(t.Context(), segmentFile(4)), backup.ErrDamaged, segmentFile(3))
	if diff := cmp.Diff(want, names(t, b.repo, "wal/")); diff != "" {
		t.Errorf("stored files (-want +got):\n%s", diff)
	}
}

func TestNewPrimaryArchivesWhatTheRepositoryLacks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newTestArchiver(t, Standby)
		e := entries(t, "1:2-2")[0]
		e.ID = "20260102T020000Z-nightly"
		if err := openRepository(t, b.repo).Publish(t.Context(), e); err != nil {
			t.Fatal(err)
		}
		done := func(file string) {
			if err := os.WriteFile(filepath.Join(statusDir(b.dir), file+".done"), nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		b.write(t, "00000003.history", []byte("1\t0/380000\tno recovery target specified\n"))
		b.write(t, "00000004.history", []byte(historyOfTimeline4))
		done("00000004.history")
		want := []string{}
		for _, s := range []struct {
			timeline     pg.Timeline
			number       uint64
			done, stored bool
		}{
			{1, 1, true, false},  // no backup needs it
			{1, 2, true, true},   // a clone marks its segments as archived
			{1, 3, true, false},  // it contains a switchpoint
			{2, 3, false, false}, // its timeline was abandoned
			{3, 3, true, true},
			{3, 5, false, true},  // the promotion came before the end of its padding
			{4, 6, false, true},  // its status file was lost in a crash
			{4, 7, true, false},  // nothing shows that it is complete
			{4, 8, false, false}, // it is being written
		} {
			file := pg.SegmentName(s.timeline, s.number, 1<<20)
			b.put(t, file, 1)
			if s.done {
				done(file)
			}
			if s.stored {
				want = append(want, file)
			}
		}
		b.write(t, pg.SegmentName(3, 4, 1<<20), segment(t, segmentFile(1), systemID, 1)) // recycled, and never written
		if err := b.Push(t.Context(), segmentFile(3)); err != nil {
			t.Error(err)
		}
		time.Sleep(time.Minute)
		if stored := names(t, b.repo, "wal/"); len(stored) > 0 {
			t.Error("a standby has stored", stored)
		}
		b.role.set(Primary)
		time.Sleep(time.Minute)
		if diff := cmp.Diff(append(want, "00000003.began", "00000003.history", "00000004.began", "00000004.history"), names(t, b.repo, "wal/")); diff != "" {
			t.Error(diff)
		}
		if s := b.State(); s.Error != "" {
			t.Error(s.Error)
		}
	})
}

func TestExternalArchiverGetsACompleteSegmentWithoutAStatus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newTestArchiver(t, ExternalPrimary)
		b.write(t, "00000002.history", []byte("1\t0/400000\tno recovery target specified\n"))
		for _, file := range []string{segmentFile(2), segmentFile(3), pg.SegmentName(2, 4, 1<<20)} {
			b.put(t, file, 1)
		}
		if err := os.WriteFile(filepath.Join(statusDir(b.dir), segmentFile(2)+doneSuffix), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		ready, err := readyFiles(b.cfg.User, b.dir)
		if diff := cmp.Diff([]string{segmentFile(3)}, ready); diff != "" || err != nil {
			t.Error(diff, err)
		}
		if stored := names(t, b.repo, "wal/"); len(stored) > 0 {
			t.Error("the repository has", stored)
		}
	})
}

// A standby that has not received all the padding after a segment switch has the content of a recycled file there.
func TestPaddingOfASwitchedSegmentIsNotCompared(t *testing.T) {
	b := newTestArchiver(t, Primary)
	content := segment(t, segmentFile(3), systemID, 1)
	for _, padding := range []byte{0, 7} {
		content[len(content)-100] = padding
		b.write(t, segmentFile(3), content)
		if err := b.Push(t.Context(), segmentFile(3)); err != nil {
			t.Error(err)
		}
	}
	content[8000]++
	b.write(t, segmentFile(3), content)
	wantError(t, b.Push(t.Context(), segmentFile(3)), ErrContentMismatch)
}

func TestAnExternalArchiverGetsThePlaceholdersOfSkippedTimelines(t *testing.T) {
	const promotion = "1\t0/400000\tno recovery target specified\n"
	for _, rule := range []struct {
		name, history string
		rejected      string        // a file that the command never accepts
		outage        time.Duration // for which the command fails after the real history file
		want          []pg.Timeline
	}{
		{"they follow the real file in descending order", promotion, "", 0, []pg.Timeline{5, 4, 3, 2}},
		{"one that the command rejects blocks no later file", promotion, "00000003.history", 0, []pg.Timeline{5, 4, 2}},
		{"an outage of the command omits none", promotion, "", 20 * time.Minute, []pg.Timeline{5, 4, 3, 2}},
		{"the timelines that a restore abandons get none", "1\t0/400000\tbefore LSN 0/400000\n", "", 0, []pg.Timeline{5}},
	} {
		t.Run(rule.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newTestArchiver(t, ExternalPrimary)
				statusOf := func(file string) string { return filepath.Join(statusDir(b.dir), file) }
				markReady := func(file string) {
					if err := os.WriteFile(statusOf(file)+readySuffix, nil, 0o600); err != nil {
						t.Fatal(err)
					}
				}
				for timeline := pg.Timeline(2); timeline < 5; timeline++ {
					b.write(t, timeline.HistoryFileName(), []byte("# reserved\n"))
				}
				b.write(t, "00000005.history", []byte(rule.history))
				markReady("00000005.history")

				// Like PostgreSQL, archive history files first, and stop at the first failure.
				var received []pg.Timeline
				archive := func(fails bool) (waiting []string) {
					ready, _ := readyFiles(b.cfg.User, b.dir)
					slices.SortStableFunc(ready, func(a, b string) int { return len(a) - len(b) })
					for i, file := range ready {
						if fails || file == rule.rejected {
							return ready[i:]
						}
						if f, _ := pg.ParseWALFile(file); f.Kind == pg.TimelineHistoryFile {
							received = append(received, f.Timeline)
						}
						if err := os.Rename(statusOf(file)+readySuffix, statusOf(file)+doneSuffix); err != nil {
							t.Fatal(err)
						}
					}
					return nil
				}
				waiting := archive(false)
				for minute := range 30 {
					segment := pg.SegmentName(5, uint64(4+minute), 1<<20)
					b.put(t, segment, 1)
					markReady(segment)
					time.Sleep(time.Minute)
					synctest.Wait()
					waiting = archive(time.Duration(minute)*time.Minute < rule.outage)
				}
				if diff := cmp.Diff(rule.want, received); diff != "" || len(waiting) > 0 {
					t.Errorf("these files wait: %q; the history files (-want +got):\n%s", waiting, diff)
				}
			})
		})
	}
}

func TestFlushIncludesCompleteSegmentsWithoutAStatus(t *testing.T) {
	b := newTestArchiver(t, Primary)
	for number := 3; number <= 5; number++ {
		b.put(t, segmentFile(number), 1)
	}
	b.ready(t, segmentFile(2)) // its file is gone
	b.ready(t, segmentFile(4))
	if err := b.Flush(t.Context(), time.Minute, func() {}); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]string{segmentFile(3), segmentFile(4)}, names(t, b.repo, "wal/")); diff != "" {
		t.Error(diff)
	}
}
