package wal

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// entries returns the catalog entries for a text such as "1:3-4 2:5-6".
//
// The tests in this file use 1 MB segments and the following notation. "2:5" is segment 5 of timeline 2. The backup
// "2:5-6" starts in that segment and ends in segment 6. In the history "2<1:4", timeline 2 begins in the middle of
// segment 4 of timeline 1. In "3<2:6<1:4", timeline 3 then begins in segment 6 of timeline 2.
func entries(t *testing.T, text string) []backup.Entry {
	t.Helper()
	var all []backup.Entry
	for _, word := range strings.Fields(text) {
		var timeline, from, to int
		if _, err := fmt.Sscanf(word, "%d:%d-%d", &timeline, &from, &to); err != nil {
			t.Fatal(word, err)
		}
		all = append(all, backup.Entry{
			ID: word, Timeline: pg.Timeline(timeline), StartLSN: pg.LSN(from<<20 + 40), StopLSN: pg.LSN(to<<20 + 300), SegmentSize: 1 << 20,
		})
	}
	return all
}

func parseHistories(texts map[pg.Timeline]string) histories {
	all := newHistories()
	for timeline, text := range texts {
		all.add(timeline, text)
	}
	return all
}

// historyTexts returns the contents of history files. "3<?" is an unreadable history of timeline 3.
func historyTexts(t *testing.T, text string) map[pg.Timeline]string {
	t.Helper()
	all := map[pg.Timeline]string{}
	for _, word := range strings.Fields(text) {
		own, descent, _ := strings.Cut(word, "<")
		var timeline int
		if _, err := fmt.Sscan(own, &timeline); err != nil {
			t.Fatal(word, err)
		}
		if descent == "?" {
			all[pg.Timeline(timeline)] = "\x00\x00"
			continue
		}
		lines := []string{}
		for step := range strings.SplitSeq(descent, "<") {
			var parent, at int
			if _, err := fmt.Sscanf(step, "%d:%d", &parent, &at); err != nil {
				t.Fatal(word, err)
			}
			lines = append([]string{fmt.Sprintf("%d\t%s\tno recovery target specified\n", parent, pg.LSN(at<<20+1<<19))}, lines...)
		}
		all[pg.Timeline(timeline)] = strings.Join(lines, "\n")
	}
	return all
}

// segments returns the file names for a text such as "1:3-7 2:5".
func segments(t *testing.T, text string) []string {
	t.Helper()
	var all []string
	for _, word := range strings.Fields(text) {
		timeline, numbers, _ := strings.Cut(word, ":")
		first, last, more := strings.Cut(numbers, "-")
		if !more {
			last = first
		}
		var tl, from, to int
		if _, err := fmt.Sscan(timeline+" "+first+" "+last, &tl, &from, &to); err != nil {
			t.Fatal(word, err)
		}
		for n := from; n <= to; n++ {
			all = append(all, pg.SegmentName(pg.Timeline(tl), uint64(n), 1<<20))
		}
	}
	return all
}

func TestRequiredWALContains(t *testing.T) {
	for _, c := range []struct{ rule, backups, histories, stored, expired string }{
		{"without a backup nothing expires", "", "", "1:1-9", ""},
		{"WAL before the only backup expires", "1:5-6", "", "1:1-9", "1:1-4"},
		{"the oldest of several backups determines the start", "1:7-8 1:5-5 1:9-9", "", "1:1-12", "1:1-4"},
		{"a backup needs the timelines that descend from it", "1:3-4", "2<1:6", "1:1-9 2:6-9", "1:1-2"},
		{"a backup needs indirect descendants too", "1:3-4", "2<1:6 3<2:8<1:6", "1:1-9 2:6-9 3:8-12", "1:1-2"},
		{"an earlier timeline expires up to the oldest backup", "2:7-8", "2<1:6", "1:1-9 2:6-12", "1:1-6 2:6"},
		{"an abandoned timeline expires when all backups are newer", "2:12-13", "2<1:6", "1:1-9 2:6-14", "1:1-9 2:6-11"},
		{"after a point-in-time restore each timeline expires up to its own backup", "1:9-9 2:5-6", "2<1:4", "1:1-12 2:4-20", "1:1-8 2:4"},
		{"a new timeline without a backup is kept entirely", "1:9-9", "2<1:4", "1:1-12 2:4-20", "1:1-8"},
		{"a new timeline without a history is kept entirely", "1:9-9", "", "1:1-12 2:4-20", "1:1-8"},
		{"a timeline without backups is kept from the oldest backup on", "1:3-3 3:9-9", "2<1:4 3<1:6", "1:1-6 2:4-20 3:6-12", "1:1-2"},
		{"a timeline whose history cannot be read may descend from any backup", "1:5-5 3:9-9", "3<?", "1:3-6 3:3-12", "1:3-4 3:3-4"},
		{"the newest timeline is kept entirely if its history is unreadable", "1:5-5", "3<?", "1:3-6 3:3-12", "1:3-4"},
		{"a timeline with a missing history is kept from the oldest backup on", "1:5-5 3:9-9", "3<1:6", "2:4-8 3:6-12", "2:4"},
	} {
		t.Run(c.rule, func(t *testing.T) {
			known := parseHistories(historyTexts(t, c.histories))
			required, err := requiredBy(entries(t, c.backups), known)
			if err != nil {
				t.Fatal(err)
			}
			expired := slices.DeleteFunc(segments(t, c.stored), required.Contains)
			if diff := cmp.Diff(segments(t, c.expired), expired, cmpopts.EquateEmpty()); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestUnauthenticatedBackupsNeverExpireWAL(t *testing.T) {
	known := parseHistories(historyTexts(t, "2<1:6 3<?"))
	for _, c := range []struct{ rule, authentic, others, expired string }{
		{"an unauthenticated backup of an earlier version keeps the WAL that it needs", "1:5-5", "1:3-3", "1:1-2"},
		{"a forged backup on a later timeline expires no additional WAL", "1:5-5", "3:9-9", "1:1-4"},
		{"without an authentic backup nothing expires", "", "1:5-5", ""},
	} {
		t.Run(c.rule, func(t *testing.T) {
			kept := entries(t, c.others)
			for i := range kept {
				kept[i].Unauthenticated = true
			}
			blank := backup.Entry{Unauthenticated: true}
			required, err := requiredBy(append(append(kept, blank), entries(t, c.authentic)...), known)
			if err != nil {
				t.Fatal(err)
			}
			expired := slices.DeleteFunc(segments(t, "1:1-9 2:6-9 3:3-12"), required.Contains)
			if diff := cmp.Diff(segments(t, c.expired), expired, cmpopts.EquateEmpty()); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestPartialSegmentsExpireAndHistoriesStay(t *testing.T) {
	known := parseHistories(historyTexts(t, "2<1:6"))
	required, err := requiredBy(entries(t, "2:7-8"), known)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, file := range []string{segmentFile(6) + ".partial", segmentFile(7) + ".partial", "00000002.history", "something", segmentFile(3)[:16] + "FFFFFFFF"} {
		got = append(got, fmt.Sprint(required.Contains(file)))
	}
	if diff := cmp.Diff([]string{"false", "true", "true", "true", "true"}, got); diff != "" {
		t.Error(diff)
	}
}

func TestNothingExpiresIfACatalogEntryIsInvalid(t *testing.T) {
	damaged := entries(t, "1:5-6")
	damaged[0].Damaged = "unexpected end"
	blank := entries(t, "1:5-6")
	blank[0].StartLSN = 0
	mixed := entries(t, "1:5-6 1:7-8")
	mixed[1].SegmentSize = 16 << 20
	for _, c := range []struct {
		rule    string
		kept    []backup.Entry
		wantErr string
	}{
		{"a damaged entry", damaged, "damaged"},
		{"an entry without its start", blank, "has no valid start"},
		{"two segment sizes", mixed, "segments of 16MB"},
	} {
		t.Run(c.rule, func(t *testing.T) {
			required, err := requiredBy(c.kept, histories{})
			wantError(t, err, nil, c.wantErr)
			if !required.Contains(segmentFile(1)) {
				t.Error("a segment could be deleted")
			}
		})
	}
}

func TestExpireDeletesFromTheRepository(t *testing.T) {
	repo := newRepository(t, systemID)
	for _, name := range segments(t, "1:1-30 2:20-25") {
		storeFile(t, repo, name, []byte("WAL"))
	}
	for timeline, text := range historyTexts(t, "2<1:20") {
		storeFile(t, repo, timeline.HistoryFileName(), []byte(text))
	}
	r := openRepository(t, repo)
	if expired, err := Expire(t.Context(), r, nil); err != nil || expired.Objects > 0 {
		t.Error(expired, err)
	}
	expired, err := Expire(t.Context(), r, entries(t, "1:12-13 2:22-23"))
	if err != nil || expired.Objects != 11 || expired.Bytes == 0 {
		t.Error(expired, err)
	}
	want := append(segments(t, "1:12-30 2:20-25"), "00000002.history")
	if diff := cmp.Diff(want, names(t, repo, "wal/")); diff != "" {
		t.Error(diff)
	}
	if again, err := Expire(t.Context(), r, entries(t, "1:12-13 2:22-23")); err != nil || again != (Expired{}) {
		t.Error(again, err)
	}
}

func TestExpireWorksWithADamagedHistory(t *testing.T) {
	repo := newRepository(t, systemID)
	for _, name := range segments(t, "1:1-9 2:5-12") {
		storeFile(t, repo, name, []byte("WAL"))
	}
	storeFile(t, repo, "00000002.history", []byte("\x00\x00"))
	r := openRepository(t, repo)
	backups := entries(t, "1:4-4 2:9-9")
	expired, err := Expire(t.Context(), r, backups)
	if err != nil || expired.Objects != 3 || !strings.Contains(expired.Unreadable, "00000002.history") {
		t.Error(expired, err)
	}
	if diff := cmp.Diff(append(segments(t, "1:4-9 2:5-12"), "00000002.history"), names(t, repo, "wal/")); diff != "" {
		t.Error(diff)
	}
	_, err = FindRecoveryWindow(t.Context(), r, backups[0])
	wantError(t, err, nil, "00000002.history")
	if _, err := ReadClusterHistory(t.Context(), r, 0); err == nil {
		t.Error("no error although the history of the newest timeline is unreadable")
	}
}

func TestStandbyNeedNotArchiveExpiredWAL(t *testing.T) {
	b := newTestArchiver(t, Standby)
	e := entries(t, "1:12-13")[0]
	e.ID = "20260102T020000Z-nightly"
	if err := openRepository(t, b.repo).Publish(t.Context(), e); err != nil {
		t.Fatal(err)
	}
	if err := b.Push(t.Context(), segmentFile(11)); err != nil {
		t.Error("a segment that no backup needs:", err)
	}
	if err := b.Push(t.Context(), segmentFile(12)); !errors.Is(err, ErrNotYetArchived) {
		t.Error("a segment that a backup needs:", err)
	}
}

func TestRecoveryWindowOfABackup(t *testing.T) {
	for _, c := range []struct{ rule, backup, histories, stored, want string }{
		{"to the end of the archive", "1:3-4", "", "1:1-9", "timeline 1, 4 to 10, until 9"},
		{"only to the end of the backup without an archive", "1:3-4", "", "", "timeline 1, 4 only"},
		{"only to the end of the backup when the next segment is missing", "1:3-4", "", "1:1-3 1:5-6", "timeline 1, 4 only, missing 1:4"},
		{"up to the first gap", "1:3-4", "", "1:1-5 1:8-9 1:12", "timeline 1, 4 to 6, until 5, missing 1:6-7 1:10-11"},
		{"gaps before the backup do not matter", "1:3-4", "", "1:1 1:4-5", "timeline 1, 4 to 6, until 5"},
		{"across a promotion", "1:3-4", "2<1:6", "1:1-9 2:6-8", "timeline 2, 4 to 9, until 8"},
		{"across two promotions", "1:3-4", "2<1:6 3<2:8<1:6", "1:1-6 2:6-9 3:8-10", "timeline 3, 4 to 11, until 10"},
		{"the segment with the switchpoint must be on the new timeline", "1:3-4", "2<1:6", "1:1-9 2:7-8", "timeline 2, 4 to 6, until 5, missing 2:6"},
		{"a timeline that begins before the end of the backup does not count", "1:3-7", "2<1:6", "1:1-9 2:6-20", "timeline 1, 7 to 10, until 9"},
		{"the newest of two timelines", "1:3-4", "2<1:6 3<1:5", "1:1-6 2:6-20 3:5-7", "timeline 3, 4 to 8, until 7"},
		{"a promotion from which nothing was archived", "1:3-4", "2<1:6", "1:1-9", "timeline 2, 4 to 6, until 5"},
		{"the segments before a promotion must exist", "1:3-4", "2<1:8", "1:1-5", "timeline 2, 4 to 6, until 5, missing 1:6-7"},
	} {
		t.Run(c.rule, func(t *testing.T) {
			known := parseHistories(historyTexts(t, c.histories))
			e := entries(t, c.backup)[0]
			listed := listing{directoriesOf(segments(t, c.stored)), known.of(known.descendants(e)[0]), e.SegmentSize}
			if diff := cmp.Diff(c.want, windowNotation(recoveryWindow(e, listed))); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func windowNotation(r RecoveryWindow) string {
	text := fmt.Sprintf("timeline %d, %d", r.Timeline, r.From>>20)
	if r.To == r.From {
		text += " only"
	} else {
		text += fmt.Sprintf(" to %d, until %d", r.To>>20, r.Until.Unix())
	}
	for i, g := range r.Gaps {
		first, _ := pg.ParseWALFile(g.First)
		last, _ := pg.ParseWALFile(g.Last)
		if i == 0 {
			text += ", missing"
		}
		text += fmt.Sprintf(" %d:%d", first.Timeline, first.Number(1<<20))
		if last != first {
			text += fmt.Sprintf("-%d", last.Number(1<<20))
		}
	}
	return text
}

func TestFindRecoveryWindowReadsTheRepository(t *testing.T) {
	repo := newRepository(t, systemID)
	for _, name := range segments(t, "1:4-6 2:6-8") {
		storeFile(t, repo, name, []byte("WAL"))
	}
	storeFile(t, repo, "00000002.history", []byte(historyTexts(t, "2<1:6")[2]))
	before := time.Now().Add(-time.Minute)
	got, err := FindRecoveryWindow(t.Context(), openRepository(t, repo), entries(t, "1:4-4")[0])
	if err != nil {
		t.Fatal(err)
	}
	if got.Until.Before(before) {
		t.Error(got.Until)
	}
	segment := got.listing.segment(got.first).size // all five have the same content
	for target, want := range map[Target]int64{
		{}: 5, {LSN: 6 << 20}: 3, {LSN: 20 << 20}: 5, {Time: before}: 1, {Time: got.Until.Add(time.Hour)}: 5,
	} {
		if size := got.StoredUpTo(target); size == 0 || size != want*segment {
			t.Errorf("up to %+v: got %d bytes, want %d segments of %d", target, size, want, segment)
		}
	}
	if got.Timeline != 2 || got.From != 4<<20+300 || got.To != 9<<20 || got.Gaps != nil {
		t.Errorf("window: %+v", got)
	}
}

func TestATimelineWithoutItsHistoryFileIsAGap(t *testing.T) {
	repo := newRepository(t, systemID)
	for _, name := range segments(t, "1:4-6 2:6-8") {
		storeFile(t, repo, name, []byte("WAL"))
	}
	window, err := FindRecoveryWindow(t.Context(), openRepository(t, repo), entries(t, "1:4-4")[0])
	if err != nil {
		t.Fatal(err)
	}
	for accepted, rejected := range map[string]bool{"": true, "000000010000000000000005": true, "00000002.history": false} {
		if err := window.CheckGaps(accepted); (err != nil) != rejected {
			t.Errorf("CheckGaps(%q) = %v for the gaps %v", accepted, err, window.Gaps)
		}
	}
}

func TestAStandaloneBackupNeedsNoWAL(t *testing.T) {
	kept := entries(t, "1:2-3 1:8-9")
	kept[0].Retention.Standalone = true
	required, err := requiredBy(kept, histories{})
	if err != nil {
		t.Fatal(err)
	}
	for number, want := range map[uint64]bool{2: false, 7: false, 8: true} {
		if file := pg.SegmentName(1, number, kept[0].SegmentSize); required.Contains(file) != want {
			t.Errorf("%s is required: %t, want %t", file, !want, want)
		}
	}
}
