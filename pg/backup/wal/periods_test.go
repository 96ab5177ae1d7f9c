package wal

import (
	"testing"
	"testing/synctest"
	"time"
)

// notationOf describes the period of the only backup, and the files of the faults.
func notationOf(periods Periods) string {
	p := periods.all[0]
	text := windowNotation(p.RecoveryWindow)
	if p.UntilNow {
		text += ", until now"
	}
	if len(periods.Faults) > 0 {
		text += ", damaged"
	}
	return text
}

func TestPeriodsDistinguishUploadsFromLosses(t *testing.T) {
	sentBefore := func(next int) func(string) bool {
		return func(file string) bool { return file < segmentFile(next) }
	}
	for _, c := range []struct {
		rule, stored string
		uploads      Uploads
		want         string
	}{
		{"a gap is a loss by default", "1:4 1:6", Uploads{}, "4 to 5, until 4, missing 1:5, damaged"},
		{
			"a file that the primary has yet to archive is no gap", "1:4 1:6",
			Uploads{IsSent: sentBefore(5), Last: segmentFile(6), Archiver: ArchiverWorks},
			"4 to 5, until 4, until now",
		},
		{
			"unless archiving fails", "1:4 1:6",
			Uploads{IsSent: sentBefore(5), Archiver: ArchiverFails},
			"4 to 5, until 4, missing 1:5",
		},
		{"a failing archiver does not extend a period", "1:4", Uploads{Archiver: ArchiverFails}, "4 to 5, until 4"},
		{
			"a loss precedes an upload", "1:4 1:6 1:8",
			Uploads{IsSent: sentBefore(7), Archiver: ArchiverWorks},
			"4 to 5, until 4, missing 1:5, damaged",
		},
		{
			"the position shows a lost end", "1:4",
			Uploads{IsSent: sentBefore(6), Archiver: ArchiverWorks},
			"4 to 5, until 4, missing 1:5, damaged",
		},
		{"so does the last stored file", "1:4", Uploads{Last: segmentFile(6)}, "4 to 5, until 4, missing 1:5-6, damaged"},
		{"so does a survey", "1:4", Uploads{Lost: []string{segmentFile(5)}}, "4 to 5, until 4, missing 1:5, damaged"},
		{"the last file of another timeline does not", "1:4", Uploads{Last: "000000020000000000000009"}, "4 to 5, until 4"},
		{"nor does an accepted gap", "1:4", Uploads{Accepted: segmentFile(5)}, "4 to 5, until 4"},
	} {
		inv := inventory{histories: newHistories(), directories: directoriesOf(segments(t, c.stored))}
		if got, want := notationOf(computePeriods(inv, entries(t, "1:4-4"), c.uploads)), "timeline 1, "+c.want; got != want {
			t.Errorf("%s: the segments %s give %q, want %q", c.rule, c.stored, got, want)
		}
	}
}

func TestOnlyANewGapIsAwaited(t *testing.T) {
	const lost = "timeline 1, 4 to 5, until 4, missing 1:5, damaged"
	for _, c := range []struct {
		rule    string
		uploads Uploads
		// later is the content of the archive after the first listing, which has the segments 4 and 6.
		later, want string
		wantWait    time.Duration
	}{
		{"the gap closes, and another one appears", Uploads{}, "1:4-6 1:8", "timeline 1, 4 to 7, until 6", firstUploadPoll},
		{"the gap lasts", Uploads{}, "1:4 1:6", lost, UploadWait},
		{"the gap is known", Uploads{Lost: []string{segmentFile(5)}}, "", lost, 0},
		{"the gap is accepted", Uploads{Accepted: segmentFile(5)}, "", lost, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			stored, started := "1:4 1:6", time.Now()
			c.uploads.Wait = UploadWait
			periods, err := awaitUploads(t.Context(), c.uploads, func(u Uploads) (Periods, error) {
				inv := inventory{histories: newHistories(), directories: directoriesOf(segments(t, stored))}
				stored = c.later
				return computePeriods(inv, entries(t, "1:4-4"), u), nil
			})
			if got, waited := notationOf(periods), time.Since(started); err != nil || got != c.want || waited != c.wantWait {
				t.Errorf("%s: got %q, %v after %s; want %q after %s", c.rule, got, err, waited, c.want, c.wantWait)
			}
		})
	}
}
